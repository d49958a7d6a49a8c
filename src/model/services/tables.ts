/** What translates the addresses of services in a network's namespace, as plain values. */
import type { Family } from "../addresses/ip.ts"
import { AFFINITY_BUCKETS } from "./affinity.ts"
import type { Health } from "./service.ts"
import type { ServicePort } from "./settings.ts"

/** The table in the network's namespace, as nft(8) names it. */
export const BALANCER_TABLE = "inet ovl"

/** The address of a service in one family. */
export interface VirtualAddress {
  vip: string
  /** The answer to ARP and neighbour solicitations. */
  mac: string
  ports: ServicePort[]
  members: readonly { ip: string; health: Health }[]
  hasAffinity?: true
}

export interface MemberAddress {
  ip: string
  mac: string
  /** On this node, so it may be the client of its own connection. */
  isLocal: boolean
}

/** All of a network, or the part that a change concerns. */
export interface BalancerState {
  addresses: readonly VirtualAddress[]
  /** Each once, whatever the number of its services. */
  members: readonly MemberAddress[]
}

export interface ResponderSettings {
  master: string | null
  up: boolean
  /** The kernel refuses neighbour rows for IPv6 without it. */
  ipv6: boolean
}

/** The objects beside the table. */
export interface ObservedBalancer {
  responder: ResponderSettings | null
  /** The permanent rows of the bridge and of the responder. */
  neighbours: { device: string; ip: string; mac: string }[]
  /** The families that have a default route by the bridge. */
  defaultRoutes: Family[]
}

/** What one transaction writes, in the units of `sizeOf`. More would hold up the daemon. */
export const SLICE_MAX_ELEMENTS = 2_048
/** A rule takes about as long to write. */
export const ELEMENTS_PER_RULE = 4

/** An upper bound of an address's part of the table, in elements of sets. */
export function sizeOf({ ports, members, hasAffinity }: VirtualAddress): number {
  const choice = members.length < 2 ? 0 : ports.length * ELEMENTS_PER_RULE + (hasAffinity ? AFFINITY_BUCKETS : 0)
  return 1 + ports.length + members.length + choice
}

/** Each has at least one item, and ends with the one that fills it. */
export function* slicesOf<T>(items: Iterable<T>, sizeOfItem: (item: T) => number): Generator<T[], undefined> {
  let [slice, size]: [T[], number] = [[], 0]
  for (const item of items) {
    slice.push(item)
    size += sizeOfItem(item)
    if (size < SLICE_MAX_ELEMENTS) continue
    yield slice
    slice = []
    size = 0
  }
  if (slice.length > 0) yield slice
}

export function fitsOneSlice({ addresses }: BalancerState): boolean {
  return slicesOf(addresses, sizeOf).drop(1).next().done === true
}
