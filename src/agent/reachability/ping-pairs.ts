/** Resolves names and addresses to pairs of ping source and destination. */
import { OvlError } from "../../base/errors.ts"
import { PING_PAIRS_MAX } from "../../base/limits.ts"
import { sortedBy } from "../../base/sort.ts"
import { bareIp, canonicalIp, type Family, familyOf } from "../../model/addresses/ip.ts"
import { subnetOfAddress } from "../../model/addresses/network-subnets.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import { addressesOf, type EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { foldName } from "../../model/names.ts"
import type { PingPairView, PingRequest } from "../../model/diagnostics/ping.ts"
import { notFound } from "../../model/lookup.ts"
import { FAMILIES } from "../../packets/fields.ts"

export interface PingPair {
  source: EndpointRecord
  to: string
  /** Whether to send on the source's interface on the network, regardless of the workload's routes. */
  onLink: boolean
  /** The fields of the ping's result that are known before any packet is sent, such as its source and destination. */
  sides: PingPairView
}

/** The command's name, as error messages show it. */
export type Verb = "ping" | "trace"

export type PairRequest = Pick<PingRequest, "from" | "to" | "network" | "family">

/**
 * Resolves the source and the destination of a ping or trace. Errors: endpoint_not_found, network_not_found,
 * no_shared_network (conflict), family_missing (invalid).
 */
export function pairOf(clusterState: ClusterState, request: PairRequest, verb: Verb): PingPair {
  const { network, family } = request
  const networkId = network === undefined ? null : clusterState.get("networks", network).id
  const sources = ofNetwork(endpointsNamed(clusterState, request.from), networkId)
  if (sources.length === 0) {
    if (networkId !== null && endpointsNamed(clusterState, request.from).length > 0)
      throw notOn(clusterState, request.from, networkId)
    throw unknown(clusterState, request.from)
  }
  const targets = endpointsNamed(clusterState, request.to)
  if (targets.length === 0) {
    const address = canonicalIp(request.to)
    if (address === null) throw unknown(clusterState, request.to)
    return pairToAddress(clusterState, sources, address, family, verb)
  }
  // Networks without a subnet come last, because ovl knows no addresses on them.
  for (const source of sources.toSorted((a, b) => Number(a.ip === null) - Number(b.ip === null))) {
    const target = targets.find((each) => each.networkId === source.networkId)
    if (target) return pairBetween(clusterState, source, target, family ?? null, verb)
  }
  if (networkId !== null) throw notOn(clusterState, request.to, networkId)
  throw noSharedNetwork(clusterState, request, sources, targets, verb)
}

/**
 * Returns all ordered pairs of the network's endpoints, sorted by name. Errors: network_not_found, pairs_too_many,
 * family_missing (invalid).
 */
export function pairsOf(clusterState: ClusterState, networkId: string, family: Family | null): PingPair[] {
  const endpoints = sortedBy(clusterState.endpointsOf(networkId), ({ name }) => name)
  const pairs = endpoints.length * (endpoints.length - 1)
  if (pairs > PING_PAIRS_MAX)
    throw new OvlError(
      "pairs_too_many",
      `cannot ping all pairs: ${endpoints.length} endpoints make ${pairs} pairs, the limit is ${PING_PAIRS_MAX}`,
      { hint: "ping single pairs: ovl ping NAME NAME" },
    )
  return endpoints.flatMap((source) =>
    endpoints
      .filter((target) => target.id !== source.id)
      .map((target) => pairBetween(clusterState, source, target, family, "ping")),
  )
}

/** Returns all endpoints of the named workload, its first endpoint first, or the one endpoint with this name or id. */
export function endpointsNamed(clusterState: ClusterState, reference: string): EndpointRecord[] {
  return clusterState.endpointsNamed(reference).sort((a, b) => Number(isFirst(b)) - Number(isFirst(a)))
}

function isFirst({ name, workload }: EndpointRecord): boolean {
  return foldName(name) === foldName(workload)
}

function ofNetwork(endpoints: EndpointRecord[], networkId: string | null): EndpointRecord[] {
  return networkId === null ? endpoints : endpoints.filter((each) => each.networkId === networkId)
}

function pairBetween(
  clusterState: ClusterState,
  source: EndpointRecord,
  target: EndpointRecord,
  family: Family | null,
  verb: Verb,
): PingPair {
  if (target.ip === null) throw noAddress(target.name, clusterState.nameOf("networks", target.networkId), verb)
  const common = FAMILIES.filter((each) => addressOf(source, each) !== null && addressOf(target, each) !== null)
  const chosen = family ?? common[0] ?? 4
  if (!common.includes(chosen))
    throw familyMissing(addressOf(source, chosen) === null ? source.name : target.name, chosen, verb)
  const to = addressOf(target, chosen)!
  return {
    source,
    to,
    onLink: true,
    sides: {
      network: clusterState.nameOf("networks", source.networkId),
      from: { name: source.name, node: clusterState.nameOf("nodes", source.nodeId), ip: addressOf(source, chosen)! },
      to: { name: target.name, node: clusterState.nameOf("nodes", target.nodeId), ip: to },
    },
  }
}

/**
 * Returns the pair for a ping to an address. An address in one of the workload's networks is pinged on that network,
 * and any other address by the workload's routes.
 */
function pairToAddress(
  clusterState: ClusterState,
  sources: readonly EndpointRecord[],
  address: string,
  family: Family | undefined,
  verb: Verb,
): PingPair {
  const own = familyOf(address)
  if (family !== undefined && family !== own) throw familyMissing(address, family, verb)
  const near = sources.find(({ networkId }) =>
    subnetOfAddress(clusterState.networks.get(networkId)?.subnets ?? [], address),
  )
  const source = near ?? sources[0]!
  const owner = near && [...clusterState.endpointsOf(near.networkId)].find((each) => addressOf(each, own) === address)
  return {
    source,
    to: address,
    onLink: near !== undefined,
    sides: {
      network: near ? clusterState.nameOf("networks", near.networkId) : null,
      from: {
        name: source.name,
        node: clusterState.nameOf("nodes", source.nodeId),
        ip: addressOf(source, own) ?? bareIp(source.ip ?? ""),
      },
      to: { name: owner?.name ?? null, node: owner ? clusterState.nameOf("nodes", owner.nodeId) : null, ip: address },
    },
  }
}

/** Returns the endpoint's address in this family, without prefix length, or null. */
export function addressOf(endpoint: EndpointRecord, family: Family): string | null {
  const found = addressesOf(endpoint).find((each) => familyOf(each) === family)
  return found === undefined ? null : bareIp(found)
}

function familyMissing(endpointName: string, family: Family, verb: Verb): OvlError {
  return new OvlError("family_missing", `cannot ${verb}: ${endpointName} has no IPv${family} address on the network`, {
    hint: `omit -${family}, or create the network with an IPv${family} subnet`,
  })
}

function noAddress(endpointName: string, network: string, verb: Verb): OvlError {
  return new OvlError(
    "family_missing",
    `cannot ${verb}: ${endpointName} has no address from ovl, as network ${network} has no subnet`,
    {
      hint: "name the address that the workload has set itself",
    },
  )
}

function unknown(clusterState: ClusterState, reference: string): OvlError {
  return notFound("endpoint", reference, clusterState.namesOf("endpoints"))
}

function notOn(clusterState: ClusterState, name: string, networkId: string): OvlError {
  const network = clusterState.nameOf("networks", networkId)
  return new OvlError("endpoint_not_found", `endpoint ${name}: not on network ${network}`, {
    hint: `\`ovl endpoint ls --network ${network}\` lists its endpoints`,
  })
}

function noSharedNetwork(
  clusterState: ClusterState,
  { from, to }: Pick<PingRequest, "from" | "to">,
  sources: readonly EndpointRecord[],
  targets: readonly EndpointRecord[],
  verb: Verb,
): OvlError {
  const on = (endpoints: readonly EndpointRecord[]) =>
    endpoints.map((e) => clusterState.nameOf("networks", e.networkId)).join(", ")
  return new OvlError(
    "no_shared_network",
    `cannot ${verb} ${to} from ${from}: they share no network: ${from} is on ${on(sources)}, ${to} on ${on(targets)}`,
    {
      hint: `networks are isolated from each other; \`ovl network connect\` adds a workload to another one`,
    },
  )
}
