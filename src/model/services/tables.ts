/** What translates the addresses of services in a network's namespace, as plain values. */
import type { Family } from "../addresses/ip.ts"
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
