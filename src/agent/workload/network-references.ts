/** What a workload remembers of its networks, and which of them it must not join again by itself. */
import type { OvlError } from "../../base/errors.ts"
import { bareIp, canonicalIp } from "../../model/addresses/ip.ts"
import type { Catalog } from "../../model/catalog.ts"
import { CONTAINER_EGRESS_IFNAME } from "../../model/kernel/dataplane.ts"
import { addressesOf, bareAddresses, type EndpointRecord } from "../../model/endpoint.ts"
import { foldName } from "../../model/names.ts"
import type { NetworkRecord } from "../../model/network.ts"
import type { Problem } from "../../model/node.ts"
import { hasDefaultRoute, isDefaultRoute, droppedRouteWarnings } from "../../model/routes.ts"
import { mayServe, tenantOf } from "../../model/tenant.ts"
import type { AgentContext } from "../components.ts"
import { networkNotSecure, plainSuccessor } from "../endpoints/secure-successor.ts"
import { type NetworkReference, NOTHING_REQUESTED, type RequestedAddresses, type WorkloadRecord } from "./record.ts"

export function referenceTo({ id, name, secure, subnets }: NetworkRecord): NetworkReference {
  return { id, name, secure, ...(secure && { subnets: subnets.map(({ subnet }) => subnet) }) }
}

/**
 * Adds `secure` to the references of an older version; true if the record has changed. A network that is gone counts
 * as secure if the node has ever had a tunnel.
 */
export function markNetworks(record: WorkloadRecord, catalog: Catalog, hadTunnel: boolean): boolean {
  if (record.networks.every(({ secure }) => secure !== undefined)) return false
  record.networks = record.networks.map((reference) => {
    const network = catalog.networks.get(reference.id)
    return network ? { ...reference, ...referenceTo(network) } : { secure: hadTunnel, ...reference }
  })
  return true
}

export function isNamed(network: NetworkReference, name: string): boolean {
  return foldName(network.name) === foldName(name)
}

/** The same connection on a network that has taken the name. */
export function movedTo({ ifname, requested, egress }: NetworkReference, network: NetworkRecord): NetworkReference {
  return { ...referenceTo(network), ifname, requested, egress }
}

export function requestedOn(record: WorkloadRecord, reference: NetworkReference): RequestedAddresses {
  return reference.requested ?? (reference === record.networks[0] ? record.requested : NOTHING_REQUESTED)
}

/** Replaces the networks. Version 0.2 knows only the addresses on the first one, in a field of the record. */
export function setNetworks(record: WorkloadRecord, networks: readonly NetworkReference[]): void {
  record.networks = networks.map((each) => ({ ...each, requested: requestedOn(record, each) }))
  record.requested = record.networks[0]?.requested ?? NOTHING_REQUESTED
}

/** Call before the endpoints are withdrawn. */
export function rememberAddresses({ networks }: WorkloadRecord, endpoints: readonly EndpointRecord[]): void {
  for (const reference of networks) {
    const endpoint = endpoints.find(({ networkId }) => networkId === reference.id)
    if (endpoint) reference.last = bareAddresses(endpoint)
  }
}

/** Warns of each address that the workload had at its end and has not got again. */
export function changedAddresses(
  { name, networks }: WorkloadRecord,
  endpoints: readonly EndpointRecord[],
  catalog: Catalog,
): Problem[] {
  return networks.flatMap((network): Problem[] => {
    const endpoint = endpoints.find(({ networkId }) => isNamed(network, catalog.nameOf("networks", networkId)))
    if (!endpoint || !network.last || Bun.deepEquals(network.last, bareAddresses(endpoint))) return []
    const [before, now] = [network.last, bareAddresses(endpoint)].map((each) =>
      Object.values(each).filter(Boolean).join(" and "),
    )
    const message = `workload ${name} has ${now || "no address"} on ${network.name}: ${before} is not available any more`
    return [{ code: "workload_address_changed", level: "warning", message, hint: "reach it by its name" }]
  })
}

/** The options of a `network connect`. */
export interface Connection extends Partial<RequestedAddresses> {
  networkId: string
  egress?: boolean
}

/**
 * Makes the description match the workload's endpoints. A network takes the place of a removed one of its name. Other
 * removed networks are dropped, except secure ones.
 */
export function describeEndpoints(
  record: WorkloadRecord,
  endpoints: readonly EndpointRecord[],
  catalog: Catalog,
  connection?: Connection,
): void {
  const isFormerOf = (reference: NetworkReference, { id, name }: NetworkReference) =>
    reference.id === id || (!catalog.networks.has(reference.id) && isNamed(reference, name))
  const joined = endpoints.flatMap((endpoint) => {
    const network = catalog.networks.get(endpoint.networkId)
    if (!network) return []
    const former = record.networks.find((each) => isFormerOf(each, referenceTo(network)))
    const before = former ? requestedOn(record, former) : NOTHING_REQUESTED
    const given = connection?.networkId === network.id ? connection : undefined
    const egress = given ? given.egress : former?.egress
    const requested = heldBy(endpoint, {
      ip: given?.ip ?? before.ip,
      ip6: given?.ip6 ?? before.ip6,
      mac: given?.mac ?? before.mac,
    })
    const isAsAsked = egress === (endpoint.egress !== null)
    return { ...referenceTo(network), ifname: endpoint.ifname, requested, egress: isAsAsked ? egress : undefined }
  })
  const lost = lostSecureNetworks(record, catalog)
  const inUse = endpoints.flatMap(({ ifname, egress }) => [ifname, egress?.ifname])
  const waiting = (each: NetworkReference) => (inUse.includes(each.ifname) ? { ...each, ifname: undefined } : each)
  const kept = record.networks.flatMap(
    (each) =>
      joined.find((other) => isFormerOf(each, other)) ??
      (lost.includes(each) ? { ...waiting(each), requested: requestedOn(record, each) } : []),
  )
  setNetworks(record, [...new Set([...kept, ...joined])])
  const isBehindRouter = endpoints.some(hasDefaultRoute) && !hasOwnDefaultRoute(record)
  record.egressIfname =
    endpoints.find(({ egress }) => egress)?.egress?.ifname ?? (isBehindRouter ? CONTAINER_EGRESS_IFNAME : null)
}

/** One of `--route`. No network replaces it, also while its router's network is missing. */
export function hasOwnDefaultRoute({ routes = [] }: WorkloadRecord): boolean {
  return routes.some(isDefaultRoute)
}

/** The ids of the networks that may have the default route. Undefined where an option has chosen it. */
export function defaultRouteOrder(record: WorkloadRecord): string[] | undefined {
  if (hasOwnDefaultRoute(record) || record.networks.some(({ egress }) => egress !== undefined)) return undefined
  return record.networks.map(({ id }) => id)
}

/** Drops the requested addresses that the endpoint does not have. */
function heldBy(endpoint: EndpointRecord, { ip, ip6, mac }: RequestedAddresses): RequestedAddresses {
  const own = addressesOf(endpoint).map(bareIp)
  const held = (address: string | null) =>
    address && own.includes(canonicalIp(bareIp(address)) ?? "") ? address : null
  return { ip: held(ip), ip6: held(ip6), mac: mac && endpoint.mac }
}

/** The workload's secure networks that no longer exist. */
export function lostSecureNetworks({ networks }: WorkloadRecord, catalog: Catalog): NetworkReference[] {
  return networks.filter(({ id, secure }) => secure && !catalog.networks.has(id))
}

/** Those of them whose name a plain network has now. */
export function refusedNetworks(record: WorkloadRecord, catalog: Catalog): NetworkReference[] {
  return lostSecureNetworks(record, catalog).filter(({ name }) => plainSuccessor(catalog.of(tenantOf(record)), name))
}

/** The subnets that must stay off the default route. A reference of an older version borrows those of its successor. */
export function lostSecureSubnets(record: WorkloadRecord, catalog: Catalog): string[] {
  return lostSecureNetworks(record, catalog).flatMap(
    ({ name, subnets }) =>
      subnets ??
      catalog
        .of(tenantOf(record))
        .findNetwork(name)
        ?.subnets.map(({ subnet }) => subnet) ??
      [],
  )
}

/** Routes of `--route` by a workload whose forwarded packets anti-spoofing drops. */
export function unforwardedRoutes({ name, networks, routes }: WorkloadRecord, catalog: Catalog): Problem[] {
  if (!routes) return []
  const joined = networks.flatMap(({ id }) => catalog.networks.get(id) ?? [])
  return droppedRouteWarnings(name, joined, routes)
}

export function refusalOf({ name }: WorkloadRecord, network: NetworkReference): OvlError {
  return networkNotSecure(`workload ${name}`, network.name, `ovl network connect ${network.name} ${name}`)
}

/** Adds what the description of an older version lacks. True if it has changed. */
export function completeDescription(
  record: WorkloadRecord,
  endpoints: readonly EndpointRecord[],
  catalog: Catalog,
  hadTunnel: boolean,
): boolean {
  const isMarked = markNetworks(record, catalog, hadTunnel)
  // A record that replaces a damaged one has no networks.
  const isUnknown = record.networks.length === 0 && endpoints.length > 0
  const isDescribed = record.egressIfname === undefined && (isUnknown || isOnEach(record, endpoints))
  if (isDescribed) describeEndpoints(record, endpoints, catalog)
  return isMarked || isDescribed
}

function isOnEach({ networks }: WorkloadRecord, endpoints: readonly { networkId: string }[]): boolean {
  return (
    networks.length === endpoints.length && networks.every(({ id }) => endpoints.some((each) => each.networkId === id))
  )
}

/** True if its tenant was removed, or is no longer one of this node's. It must not pass to a later tenant of that name. */
export function hasLostTenant(
  record: WorkloadRecord,
  { catalog, nodeId }: Pick<AgentContext, "catalog" | "nodeId">,
): boolean {
  const { name, tenant, tenantCreated, netns } = record
  if (!mayServe(catalog.nodes.get(nodeId) ?? {}, tenantOf(record))) return true
  if (tenant === undefined || catalog.revision === 0) return false
  if (catalog.records("tenants").get(foldName(tenant))?.created === tenantCreated) return false
  // After a restore from an older backup, the node keeps the endpoints that the cluster has lost.
  return !catalog.endpointsOfWorkloadOn(nodeId, name, tenant).some((each) => each.netns === netns)
}
