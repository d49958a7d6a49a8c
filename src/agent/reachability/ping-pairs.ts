/** Resolves names and addresses to pairs of ping source and destination. */
import { OvlError } from "../../base/errors.ts"
import { PING_PAIRS_MAX } from "../../base/limits.ts"
import { bareIp, canonicalIp, type Family, familyOf } from "../../model/addresses/ip.ts"
import { subnetOfAddress } from "../../model/addresses/network-subnets.ts"
import type { Catalog } from "../../model/catalog.ts"
import { addressesOf, type EndpointRecord } from "../../model/endpoint.ts"
import { foldName } from "../../model/names.ts"
import type { PingPairView, PingRequest } from "../../model/diagnostics/ping.ts"
import { notFound } from "../../model/lookup.ts"

export interface PingPair {
  source: EndpointRecord
  to: string
  /** Send by the source's interface on the network, whatever the workload's routes are. */
  onLink: boolean
  /** The part of the view that is known before the ping. */
  sides: PingPairView
}

/** The command, for the messages. */
export type Verb = "ping" | "trace"

export type PairRequest = Pick<PingRequest, "from" | "to" | "network" | "family">

/**
 * Errors: endpoint_not_found, network_not_found, no_shared_network (conflict), family_missing (invalid).
 */
export function pairOf(catalog: Catalog, request: PairRequest, verb: Verb): PingPair {
  const { network, family } = request
  const networkId = network === undefined ? null : catalog.get("networks", network).id
  const sources = ofNetwork(endpointsNamed(catalog, request.from), networkId)
  if (sources.length === 0) {
    if (networkId !== null && endpointsNamed(catalog, request.from).length > 0)
      throw notOn(catalog, request.from, networkId)
    throw unknown(catalog, request.from)
  }
  const targets = endpointsNamed(catalog, request.to)
  if (targets.length === 0) {
    const address = canonicalIp(request.to)
    if (address === null) throw unknown(catalog, request.to)
    return pairToAddress(catalog, sources, address, family, verb)
  }
  // Wires last: ovl knows no address there.
  for (const source of sources.toSorted((a, b) => Number(a.ip === null) - Number(b.ip === null))) {
    const target = targets.find((each) => each.networkId === source.networkId)
    if (target) return pairBetween(catalog, source, target, family ?? null, verb)
  }
  if (networkId !== null) throw notOn(catalog, request.to, networkId)
  throw noSharedNetwork(catalog, request, sources, targets, verb)
}

/** All ordered pairs, sorted by name. Errors: network_not_found, pairs_too_many, family_missing (invalid). */
export function pairsOf(catalog: Catalog, networkId: string, family: Family | null): PingPair[] {
  const endpoints = [...catalog.endpointsOf(networkId)].sort((a, b) => (a.name < b.name ? -1 : 1))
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
      .map((target) => pairBetween(catalog, source, target, family, "ping")),
  )
}

/** A workload's name gives all its endpoints, its first one first; an endpoint's name or id gives that one. */
export function endpointsNamed(catalog: Catalog, reference: string): EndpointRecord[] {
  return catalog.endpointsNamed(reference).sort((a, b) => Number(isFirst(b)) - Number(isFirst(a)))
}

function isFirst({ name, workload }: EndpointRecord): boolean {
  return foldName(name) === foldName(workload)
}

function ofNetwork(endpoints: EndpointRecord[], networkId: string | null): EndpointRecord[] {
  return networkId === null ? endpoints : endpoints.filter((each) => each.networkId === networkId)
}

function pairBetween(
  catalog: Catalog,
  source: EndpointRecord,
  target: EndpointRecord,
  family: Family | null,
  verb: Verb,
): PingPair {
  if (target.ip === null) throw noAddress(target.name, catalog.nameOf("networks", target.networkId), verb)
  const common = ([4, 6] as const).filter(
    (each) => addressOf(source, each) !== null && addressOf(target, each) !== null,
  )
  const chosen = family ?? common[0] ?? 4
  if (!common.includes(chosen))
    throw familyMissing(addressOf(source, chosen) === null ? source.name : target.name, chosen, verb)
  const to = addressOf(target, chosen)!
  return {
    source,
    to,
    onLink: true,
    sides: {
      network: catalog.nameOf("networks", source.networkId),
      from: { name: source.name, node: catalog.nameOf("nodes", source.nodeId), ip: addressOf(source, chosen)! },
      to: { name: target.name, node: catalog.nameOf("nodes", target.nodeId), ip: to },
    },
  }
}

/** An address of a network that the workload is on is pinged there, any other one by the workload's routes. */
function pairToAddress(
  catalog: Catalog,
  sources: readonly EndpointRecord[],
  address: string,
  family: Family | undefined,
  verb: Verb,
): PingPair {
  const own = familyOf(address)
  if (family !== undefined && family !== own) throw familyMissing(address, family, verb)
  const near = sources.find(({ networkId }) => subnetOfAddress(catalog.networks.get(networkId)?.subnets ?? [], address))
  const source = near ?? sources[0]!
  const owner = near && [...catalog.endpointsOf(near.networkId)].find((each) => addressOf(each, own) === address)
  return {
    source,
    to: address,
    onLink: near !== undefined,
    sides: {
      network: near ? catalog.nameOf("networks", near.networkId) : null,
      from: {
        name: source.name,
        node: catalog.nameOf("nodes", source.nodeId),
        ip: addressOf(source, own) ?? bareIp(source.ip ?? ""),
      },
      to: { name: owner?.name ?? null, node: owner ? catalog.nameOf("nodes", owner.nodeId) : null, ip: address },
    },
  }
}

/** Without prefix length. */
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

function unknown(catalog: Catalog, reference: string): OvlError {
  return notFound("endpoint", reference, catalog.namesOf("endpoints"))
}

function notOn(catalog: Catalog, name: string, networkId: string): OvlError {
  const network = catalog.nameOf("networks", networkId)
  return new OvlError("endpoint_not_found", `endpoint ${name}: not on network ${network}`, {
    hint: `\`ovl endpoint ls --network ${network}\` lists its endpoints`,
  })
}

function noSharedNetwork(
  catalog: Catalog,
  { from, to }: Pick<PingRequest, "from" | "to">,
  sources: readonly EndpointRecord[],
  targets: readonly EndpointRecord[],
  verb: Verb,
): OvlError {
  const on = (endpoints: readonly EndpointRecord[]) =>
    endpoints.map((e) => catalog.nameOf("networks", e.networkId)).join(", ")
  return new OvlError(
    "no_shared_network",
    `cannot ${verb} ${to} from ${from}: they share no network: ${from} is on ${on(sources)}, ${to} on ${on(targets)}`,
    {
      hint: `networks are isolated from each other; \`ovl network connect\` adds a workload to another one`,
    },
  )
}
