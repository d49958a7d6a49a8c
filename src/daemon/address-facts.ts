/** Computes the addresses in this node's record other than its VTEP. */
import { isIP } from "node:net"
import { furtherAddresses } from "../agent/underlay/choose-vtep.ts"
import { type Clock, waitAtMost } from "../base/clock.ts"
import type { NodeFacts } from "../cluster/cluster.ts"
import { bareIp, canonicalIp } from "../model/addresses/ip.ts"
import type { ClusterState } from "../model/cluster-state.ts"
import { isReachableAddress } from "../model/nodes/node-addresses.ts"
import type { NodeRecord } from "../model/nodes/node.ts"
import type { HostFacts } from "../model/kernel/observed.ts"
import { resolveHost } from "../transport/resolve.ts"
import type { ObservedAddresses } from "./server/observed-addresses.ts"

export interface AddressSources {
  host: Pick<HostFacts, "addresses">
  clusterState: Pick<ClusterState, "nodes">
  /** The addresses at which other nodes have reached this server; null on a client. */
  observed: ObservedAddresses | null
  /** The port given with `--public-address`. */
  publicPort?: number
}

/** Returns the address fields that differ from the node's record `known`, which must have the current VTEP. */
export function changedAddressFacts(known: NodeRecord, sources: AddressSources): NodeFacts {
  const { host, clusterState, observed, publicPort = observed?.forwardedPort } = sources
  const facts: NodeFacts = {}
  const addresses = furtherAddresses(host, known.address)
  if (addresses.join() !== (known.addresses ?? []).join()) facts.addresses = addresses
  const own = new Set([known.address, ...host.addresses.map(({ address }) => bareIp(address))])
  const seen = observed?.current(known.observed ?? [], (address) => own.has(address)) ?? []
  if (seen.join() !== (known.observed ?? []).join()) facts.observed = seen
  if (observed && publicPort !== undefined && publicPort !== known.publicPort) facts.publicPort = publicPort
  const holds = ({ state, address, nat, displaced, tenants }: NodeRecord) =>
    state === "member" && address === known.address && !nat && !displaced && !tenants
  if (known.displaced && !clusterState.nodes.values().some(holds)) facts.displaced = false
  return facts
}

/** Longest wait for the DNS resolver, which must not hold up the report of a new address if it does not answer. */
const RESOLVE_WAIT_MS = 2_000

/** Returns the node record's fields for `--public-address`. A name that cannot be resolved keeps its last address. */
export async function publicFacts(known: NodeRecord, given: string | undefined, clock: Clock) {
  if (given === undefined || isIP(given)) return { publicAddress: canonicalIp(given ?? ""), publicName: null }
  const before = known.publicName === given ? (known.publicAddress ?? null) : null
  const resolved = await waitAtMost(clock, RESOLVE_WAIT_MS, resolveHost(given)).catch(() => undefined)
  const found = resolved?.filter(isReachableAddress) ?? []
  const publicAddress = before !== null && found.includes(before) ? before : (found[0] ?? before)
  return { publicAddress, publicName: given }
}
