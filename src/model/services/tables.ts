/** The desired state of the table that translates service addresses in a network's namespace, as plain values. */
import type { Family } from "../addresses/ip.ts"
import { AFFINITY_BUCKETS } from "./affinity.ts"
import type { Health } from "./service.ts"
import { rangedPorts, type ServicePort } from "./settings.ts"

/** The table in the network's namespace, as nft(8) names it. */
export const SERVICES_TABLE = "inet ovl"

/** The address of a service in one family. */
export interface VirtualAddress {
  vip: string
  /** The MAC with which ARP and neighbour solicitations for the address are answered. */
  mac: string
  ports: ServicePort[]
  members: readonly { ip: string; health: Health }[]
  hasAffinity?: true
}

export interface MemberAddress {
  ip: string
  mac: string
  /** True if the member is on this node, so that it may be the client of its own connection. */
  isLocal: boolean
}

/** The service addresses and members of a whole network, or the part that one change concerns. */
export interface ServicesState {
  addresses: readonly VirtualAddress[]
  /** The members, each listed once however many services it belongs to. */
  members: readonly MemberAddress[]
}

/** The destinations of connections before their translation. */
export interface CalledPorts {
  subnets: readonly string[]
  ports: readonly Omit<ServicePort, "target">[]
}

export interface ResponderSettings {
  master: string | null
  up: boolean
  /** True if IPv6 is enabled on the device. Otherwise the kernel refuses IPv6 neighbour entries. */
  ipv6: boolean
}

/** The observed kernel objects that services need besides their nf_tables table. */
export interface ObservedServices {
  responder: ResponderSettings | null
  /** The permanent neighbour entries of the bridge and of the device that answers ARP for services. */
  neighbours: { device: string; ip: string; mac: string }[]
  /** The address families that have a default route through the bridge. */
  defaultRoutes: Family[]
}

/** The most elements that one nf_tables transaction writes, as `sizeOf` counts them. More would stall the daemon. */
export const SLICE_MAX_ELEMENTS = 2_048
/** The number of set elements that take about as long to write as one rule. */
export const ELEMENTS_PER_RULE = 4
const RULES_PER_RANGE = 3

/** Whether this is a range that the members have at the same ports. Such a range needs no element for each port. */
export function isUnshiftedRange({ port, target, count }: ServicePort): boolean {
  return count !== undefined && port === target
}

/** Returns an upper bound of the space that a service address takes in the table, in elements of sets. */
export function sizeOf({ ports, members, hasAffinity }: VirtualAddress): number {
  const choice = members.length < 2 ? 0 : ports.length * ELEMENTS_PER_RULE + (hasAffinity ? AFFINITY_BUCKETS : 0)
  const shifted = ports.filter((port) => !isUnshiftedRange(port))
  const ranges = rangedPorts(shifted) + (ports.length - shifted.length) * RULES_PER_RANGE * ELEMENTS_PER_RULE
  return 1 + ports.length + ranges + members.length + choice
}

/**
 * Splits items into slices of about SLICE_MAX_ELEMENTS. A slice is never empty, and ends with the item that fills it.
 */
export function* slicesOf<T>(items: Iterable<T>, sizeOfItem: (item: T) => number): Generator<T[], undefined> {
  let slice: T[] = []
  let size: number = 0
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

export function fitsOneSlice({ addresses }: ServicesState): boolean {
  return slicesOf(addresses, sizeOf).drop(1).next().done === true
}
