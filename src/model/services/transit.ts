/** The transits, which carry the connections to the ports of services between nodes: their names and addresses. */
import { type Family, formatIp, parseSubnet } from "../addresses/ip.ts"

export interface Transit {
  /** Stands in for a network's id, in marks and in the name of the hidden namespace. */
  id: string
  secure: boolean
  /** The host's interface. */
  device: string
  /** The routing table of replies, and the mark of the packets that use it. */
  table: number
}

export const TRANSIT_DEVICE_PREFIX = "ovl_ingress"
const PLAIN: Transit = { id: "0000000001".padEnd(64, "0"), secure: false, device: "ovl_ingress", table: 4792 }
/** It also carries the services of the tenants that have limited nodes. */
export const SECURE_TRANSIT: Transit = {
  id: "0000000002".padEnd(64, "0"),
  secure: true,
  device: "ovl_ingress_wg",
  table: 4793,
}
export const TRANSITS: readonly Transit[] = [PLAIN, SECURE_TRANSIT]

export function transitOf({ secure }: { secure: boolean }): Transit {
  return secure ? SECURE_TRANSIT : PLAIN
}

export function isTransitId(id: string): boolean {
  return TRANSITS.some((transit) => transit.id === id)
}

export function isTransitDevice(name: string | null | undefined): boolean {
  return TRANSITS.some(({ device }) => device === name)
}

/** Beside the tunnel's range. The lower half has the addresses of pairs, the upper half those of nodes. */
export const TRANSIT_RANGES = { 4: "247.112.0.0/15", 6: "fd6f:766c:696e::/111" } as const
export const PAIR_RANGES = { 4: "247.112.0.0/16", 6: "fd6f:766c:696e::/112" } as const
/** Each transit has this many addresses in each half. */
export const TRANSIT_SIZE = 0x8000
const TRANSIT_PREFIX = { 4: 17, 6: 113 } as const
const BASES = { 4: parseSubnet(TRANSIT_RANGES[4]).address, 6: parseSubnet(TRANSIT_RANGES[6]).address }
/** Nodes have the numbers above it. */
export const GATEWAY_NUMBER = 1

function addressAt({ secure }: Transit, family: Family, offset: number): string {
  return formatIp({ family, value: BASES[family] + BigInt(offset + (secure ? TRANSIT_SIZE : 0)) })
}

/**
 * On each of two nodes this address stands for the other one. Requests go to it and replies come from it, so each packet
 * names its next node, and connections of one client by different entry nodes stay apart.
 */
export function pairAddress(transit: Transit, family: Family, a: number, b: number): string {
  return addressAt(transit, family, a ^ b)
}

export function pairSubnet(transit: Transit, family: Family): string {
  return `${addressAt(transit, family, 0)}/${TRANSIT_PREFIX[family]}`
}

/** With its prefix length. */
export function nodeAddress(transit: Transit, family: Family, number: number): string {
  return `${addressAt(transit, family, 2 * TRANSIT_SIZE + number)}/${TRANSIT_PREFIX[family]}`
}

/** No node has it. It is the next hop of all routes, and the source of connections that need source NAT. */
export function gatewayAddress(transit: Transit, family: Family): string {
  return addressAt(transit, family, 2 * TRANSIT_SIZE + GATEWAY_NUMBER)
}

/** It ends with the last two bytes of the node's address. */
export function transitMac({ secure }: Transit, number: number): string {
  const digits = (number + (secure ? TRANSIT_SIZE : 0)).toString(16).padStart(4, "0")
  return `06:6f:76:6c:${digits.slice(0, 2)}:${digits.slice(2)}`
}
