/** The addresses of this node's record besides its VTEP, which belong to the feature `paths`. */
import { isIP } from "node:net"
import { furtherAddresses } from "../agent/underlay/choose-vtep.ts"
import { type Clock, waitAtMost } from "../base/clock.ts"
import type { NodeFacts } from "../cluster/cluster.ts"
import { bareIp, canonicalIp } from "../model/addresses/ip.ts"
import type { Catalog } from "../model/catalog.ts"
import { isReachableAddress } from "../model/node-addresses.ts"
import type { NodeRecord } from "../model/node.ts"
import type { HostFacts } from "../model/kernel/observed.ts"
import { resolveHost } from "../transport/resolve.ts"
import type { ObservedAddresses } from "./server/observed-addresses.ts"

export interface AddressSources {
  host: Pick<HostFacts, "addresses">
  catalog: Pick<Catalog, "nodes">
  /** Null on a client. */
  observed: ObservedAddresses | null
  /** From `--public-address`. */
  publicPort?: number
}

/** Only the facts that differ from the record. `known` has the node's current VTEP. */
export function changedAddressFacts(known: NodeRecord, sources: AddressSources): NodeFacts {
  const { host, catalog, observed, publicPort = observed?.forwardedPort } = sources
  const facts: NodeFacts = {}
  const addresses = furtherAddresses(host, known.address)
  if (addresses.join() !== (known.addresses ?? []).join()) facts.addresses = addresses
  const own = new Set([known.address, ...host.addresses.map(({ address }) => bareIp(address))])
  const seen = observed?.current(known.observed ?? [], (address) => own.has(address)) ?? []
  if (seen.join() !== (known.observed ?? []).join()) facts.observed = seen
  if (observed && publicPort !== undefined && publicPort !== known.publicPort) facts.publicPort = publicPort
  const holds = ({ state, address, nat, displaced, tenants }: NodeRecord) =>
    state === "member" && address === known.address && !nat && !displaced && !tenants
  if (known.displaced && !catalog.nodes.values().some(holds)) facts.displaced = false
  return facts
}

/** A resolver that does not answer must not hold up the report of a new address. */
const RESOLVE_WAIT_MS = 2_000

/** The record's fields for `--public-address`. A name that cannot be resolved keeps the address that it had. */
export async function publicFacts(known: NodeRecord, given: string | undefined, clock: Clock) {
  if (given === undefined || isIP(given)) return { publicAddress: canonicalIp(given ?? ""), publicName: null }
  const before = known.publicName === given ? (known.publicAddress ?? null) : null
  const resolved = await waitAtMost(clock, RESOLVE_WAIT_MS, resolveHost(given)).catch(() => undefined)
  const found = resolved?.filter(isReachableAddress) ?? []
  const publicAddress = before !== null && found.includes(before) ? before : (found[0] ?? before)
  return { publicAddress, publicName: given }
}
