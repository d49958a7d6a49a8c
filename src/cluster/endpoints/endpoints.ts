/**
 * Creating, updating and removing endpoints. One call is one transaction: it succeeds for all its endpoints or for
 * none.
 */
import { OvlError } from "../../base/errors.ts"
import { ENDPOINTS_PER_CALL_MAX } from "../../base/limits.ts"
import { randomHex } from "../../base/random.ts"
import { canonicalIp, familyOf } from "../../model/addresses/ip.ts"
import { type EndpointRecord, withLabelsAndHealth } from "../../model/endpoints/endpoint.ts"
import { tenantsOfNode } from "../nodes/node-records.ts"
import { servesNetwork } from "../nodes/nodes.ts"
import { parseMac } from "../../model/addresses/mac.ts"
import { checkIfname, checkName } from "../../model/name-rule.ts"
import type { Compare, Operation, Store } from "../../store/store.ts"
import { existingRecord, put, readRecord, remove, unchangedRecord, writeRecord } from "../records.ts"
import { type ClusterContext, timestamp } from "../context.ts"
import * as keys from "../../model/store/keys.ts"
import {
  clusterStateRevision,
  type Decision,
  endpointLock,
  networkLock,
  NO_CHANGE,
  tenantLock,
} from "../transactions.ts"
import { checkRouterChange } from "../routing/router-claims.ts"
import { checkNewEndpoints } from "../routing/router-networks.ts"
import { admitEndpoints } from "../tenants/quotas.ts"
import { DEFAULT_TENANT } from "../../model/tenants/tenant.ts"
import type { EndpointSpec, EndpointUpdate } from "../cluster.ts"
import { EndpointCreation, type EndpointRequest } from "./creation.ts"
import { claimMac } from "./macs.ts"
import { removableAtOnce, removal } from "./removal.ts"
import { takenByRequests, takeover, takeoverLocks, withPredecessor } from "./takeover.ts"
import { recordKey } from "../../model/resources.ts"
import { notFound } from "../../model/lookup.ts"
import { refuseRevokedClient } from "../wireguard/revocation.ts"
import { isOfDockerDriver } from "../../model/endpoints/endpoint-kind.ts"

/**
 * Creates all the endpoints in one transaction. Errors: network_not_found, node_not_found, name_invalid, name_taken,
 * address_invalid, address_taken, addresses_exhausted, mac_invalid, mac_taken, too_many_endpoints, router_unsafe, and
 * the errors of `takeover`.
 */
export async function createEndpoints(
  context: ClusterContext,
  specs: EndpointSpec[],
): Promise<{ endpoints: EndpointRecord[]; revision: number }> {
  if (specs.length === 0) return { endpoints: [], revision: clusterStateRevision(context.store) }
  checkCount(specs.length)
  const requests = specs.map((spec) => checkSpec(spec, spec.id ?? randomHex(context.random, 64)))
  const created = timestamp(context.clock)
  const { store } = context
  const taken = takenByRequests(store, requests)
  const locks = [...specs.map((spec) => networkLock(spec.networkId)), ...(taken ? takeoverLocks(taken) : [])]
  for (const networkId of new Set(specs.map((spec) => spec.networkId))) {
    const tenant = context.clusterState().networks.get(networkId)?.tenant ?? DEFAULT_TENANT
    if (tenant !== DEFAULT_TENANT) locks.push(tenantLock(tenant))
  }
  const decided = await context.transactions.run(locks, () => decideCreation(context, requests, created))
  return { endpoints: decided.result, revision: decided.revision }
}

/** Decides a creation as if the workloads' present endpoints were gone, and discards it. Errors: as `createEndpoints`. */
export async function checkReplacement(context: ClusterContext, specs: EndpointSpec[]): Promise<{ revision: number }> {
  checkCount(specs.length)
  const requests = specs.map((spec) => checkSpec(spec, randomHex(context.random, 64)))
  const locks = specs.map((spec) => networkLock(spec.networkId))
  return context.transactions.change(locks, () => {
    const clusterState = context.clusterState()
    const replaced = specs.flatMap(({ nodeId, workload, networkId }) =>
      clusterState.endpointsOfWorkloadOn(nodeId, workload, clusterState.networks.get(networkId)?.tenant),
    )
    decideCreation(context, requests, timestamp(context.clock), [...new Set(replaced)])
    return NO_CHANGE
  })
}

/**
 * Decides the creation of endpoints, after the removal of `replaced`. A takeover from a failed node is part of the same
 * transaction, so a request that is refused takes nothing over.
 */
function decideCreation(
  context: ClusterContext,
  requests: EndpointRequest[],
  created: string,
  replaced: EndpointRecord[] = [],
): Decision<EndpointRecord[]> {
  const { store } = context
  // Access to the network is checked first, because the other errors would reveal what is on the network.
  for (const { spec } of requests)
    if (!servesNetwork(store, spec.nodeId, spec.networkId)) throw notFound("network", spec.networkId)
  for (const { id, spec } of requests) refuseRevokedClient(store, id, spec)
  const taken = takenByRequests(store, requests)
  const completed = requests.map((each) => withPredecessor(store, taken, each))
  const earlier = [removal(store, replaced), ...(taken ? [takeover(store, taken, created)] : [])]
  const decision = new EndpointCreation(store, created, {
    compare: earlier.flatMap(({ compare }) => compare),
    operations: earlier.flatMap(({ operations }) => operations),
  }).decide(completed)
  // Endpoints that are already in use skip the router check, because a refusal would not remove their interfaces. Their
  // node reports the conflict as `isUnsafeRouter` instead.
  if (!requests.every(({ spec }) => spec.inUse)) checkNewEndpoints(context.clusterState(), decision.result, replaced)
  const areInUse = requests.every(({ spec }) => spec.inUse && !tenantsOfNode(store, spec.nodeId))
  return admitEndpoints(context, decision, areInUse ? decision.result : [...replaced, ...(taken?.endpoints ?? [])])
}

function checkCount(count: number): void {
  if (count <= ENDPOINTS_PER_CALL_MAX) return
  const why = `more than ${ENDPOINTS_PER_CALL_MAX} in one call`
  throw new OvlError("too_many_endpoints", `${count} endpoints: ${why}`, { hint: "make several calls" })
}

/** Validates what can be checked without the cluster's state. */
export function checkSpec(spec: EndpointSpec, id: string): EndpointRequest {
  checkName(spec.workload, "workload")
  checkIfname(spec.ifname)
  return { id, spec, addresses: requestedAddresses(spec), mac: spec.mac === null ? null : parseMac(spec.mac) }
}

/**
 * Returns the requested addresses as canonical text. Either field may hold an address of either family, but the two
 * addresses must differ in family. Errors: `address_invalid` (usage).
 */
export function requestedAddresses({ ip, ip6 }: Pick<EndpointSpec, "ip" | "ip6">): string[] {
  const addresses = [ip, ip6 ?? null].filter((text) => text !== null).map(checkAddress)
  const [first, second] = addresses
  if (first === undefined || second === undefined || familyOf(first) !== familyOf(second)) return addresses
  throw new OvlError("address_invalid", `addresses ${first} and ${second}: both are IPv${familyOf(first)}`, {
    kind: "usage",
    hint: "an endpoint has one address of each family",
  })
}

/** Returns the address as canonical text. Errors: `address_invalid` (usage). */
function checkAddress(text: string): string {
  const address = canonicalIp(text)
  if (address !== null) return address
  const hint = "for example: 10.65.10.2 or fd00:65:10::2"
  throw new OvlError("address_invalid", `address ${text}: not an IP address`, { kind: "usage", hint })
}

/**
 * Updates endpoints; omitted fields keep their values. Errors: endpoint_not_found, mac_invalid, mac_taken,
 * too_many_endpoints.
 */
export async function updateEndpoints(
  context: ClusterContext,
  updates: EndpointUpdate[],
): Promise<{ revision: number }> {
  if (updates.length === 0) return { revision: clusterStateRevision(context.store) }
  checkCount(updates.length)
  const networks = updates.flatMap(
    ({ id, mac }) => (mac && readRecord(context.store, "endpoints", id)?.networkId) || [],
  )
  const locks = [...updates.map((update) => endpointLock(update.id)), ...networks.map(networkLock)]
  return context.transactions.change(locks, () => decideUpdates(context.store, updates))
}

function decideUpdates(store: Store, updates: EndpointUpdate[]): Decision<null> {
  const compare: Compare[] = []
  const operations: Operation[] = []
  for (const [id, changes] of Map.groupBy(updates, (update) => update.id)) {
    const endpoint = existingRecord(store, "endpoints", id)
    const changed = changes.reduce(applyUpdate, endpoint)
    if (JSON.stringify(changed) === JSON.stringify(endpoint)) continue
    checkRouterChange(store, endpoint, changed)
    compare.push(unchangedRecord(store, "endpoints", id))
    if (changed.mac !== endpoint.mac) compare.push(...claimMac(store, changed))
    operations.push(...writeRecord("endpoints", changed, endpoint))
    if (changed.ports === endpoint.ports) continue
    const ports = new Map(changed.ports?.map((mapping) => [keys.portKey(changed.nodeId, mapping, id), mapping]))
    const former = endpoint.ports?.map((mapping) => keys.portKey(endpoint.nodeId, mapping, id)) ?? []
    operations.push(...former.filter((key) => !ports.has(key)).map((key) => remove(key)))
    for (const [key, mapping] of ports) operations.push(put(key, mapping))
  }
  return { compare, operations, result: null }
}

function applyUpdate(endpoint: EndpointRecord, update: EndpointUpdate): EndpointRecord {
  const {
    state = endpoint.state,
    egress = endpoint.egress,
    ifname = endpoint.ifname,
    netns = endpoint.netns,
    netnsId = endpoint.netnsId,
    isUnsafeRouter = endpoint.isUnsafeRouter,
    linkLocal,
    routes,
  } = update
  const mac = update.mac === undefined ? endpoint.mac : parseMac(update.mac)
  const owner = update.owner ? { owner: update.owner } : {}
  // Docker moves a container's ports between its endpoints. Any other endpoint keeps the ports that it has.
  const takesPorts = isOfDockerDriver(endpoint) || (update.ports?.length && !endpoint.ports?.length)
  const ports = update.ports && takesPorts ? { ports: update.ports } : {}
  return {
    ...withLabelsAndHealth(endpoint, update.labelsAndHealth ?? endpoint),
    mac,
    state,
    egress,
    ifname,
    netns,
    netnsId,
    isUnsafeRouter: isUnsafeRouter || undefined,
    ...(linkLocal && { linkLocal }),
    ...(routes && { routes }),
    ...owner,
    ...ports,
  }
}

/** Removes endpoints, and ignores ids that do not exist. Many endpoints or ports take several commits. */
export async function removeEndpoints(context: ClusterContext, ids: string[]): Promise<{ revision: number }> {
  const unique = [...new Set(ids)]
  // If an endpoint is missing, the server catches up first: the endpoint may be too new for this server's store.
  if (unique.some((id) => !context.store.get(recordKey("endpoints", id)))) await context.store.barrier()
  let revision = clusterStateRevision(context.store)
  for (let start = 0; start < unique.length; start += ENDPOINTS_PER_CALL_MAX) {
    revision = await removeSome(context, unique.slice(start, start + ENDPOINTS_PER_CALL_MAX))
  }
  return { revision }
}

async function removeSome({ store, transactions }: ClusterContext, ids: string[]): Promise<number> {
  const existing = () =>
    ids.map((id) => readRecord(store, "endpoints", id)).filter((endpoint) => endpoint !== undefined)
  const locks = existing().map((endpoint) => networkLock(endpoint.networkId))
  if (locks.length === 0) return clusterStateRevision(store)
  for (;;) {
    const { result: isDone, revision } = await transactions.run(locks, () => {
      const all = existing()
      const first = removableAtOnce(all)
      return { ...removal(store, first), result: first.length === all.length }
    })
    if (isDone) return revision
  }
}
