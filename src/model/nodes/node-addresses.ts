/**
 * The addresses at which a node may be reached. A certificate or a key proves that the peer at such an address is that
 * node.
 */
import { type Family, familyOf, parseIp, parseSubnet, subnetContains } from "../addresses/ip.ts"
import type { NodeRecord } from "./node.ts"

/** The maximum lengths of a node record's `addresses` and `observed`. */
export const ADDRESSES_MAX = 8
export const OBSERVED_MAX = 4

/**
 * Returns the addresses at which the node may be reached, the likeliest first. Only `address` is a VTEP: no other
 * address may enter the VXLAN source filter.
 */
export function candidateAddresses({ address, publicAddress, addresses, observed }: NodeRecord): string[] {
  return [...new Set([address, publicAddress ?? address, ...(observed ?? []), ...(addresses ?? [])])]
}

/** The addresses that a router or a cloud translates to the node's. */
export function outsideAddresses({ publicAddress, observed }: NodeRecord): string[] {
  return [...(publicAddress ? [publicAddress] : []), ...(observed ?? [])]
}

/** Whether node `selfId` can have a VTEP of this address family, because another server has an address of the family. */
export function servesFamily(nodes: readonly NodeRecord[], selfId: string, family: Family): boolean {
  const servers = nodes.filter(({ id, role, state }) => id !== selfId && role === "server" && state === "member")
  return servers.flatMap(candidateAddresses).some((address) => familyOf(address) === family)
}

/** Strips the prefix with which an IPv6 socket shows an IPv4 peer, as in `::ffff:192.0.2.1`. */
export function unmapped(address: string): string {
  return address.replace(/^::ffff:(?=\d+\.)/i, "")
}

function isInAny(subnets: string[]): (address: string) => boolean {
  const parsed = subnets.map((subnet) => parseSubnet(subnet))
  return (address) => {
    const ip = parseIp(address)
    return ip !== null && parsed.some((subnet) => subnetContains(subnet, ip))
  }
}

/** The private ranges, whose addresses other sites may use too: RFC 1918, RFC 6598 and RFC 4193. */
const PRIVATE = ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "fc00::/7"]
const SPECIAL = ["0.0.0.0/8", "127.0.0.0/8", "169.254.0.0/16", "224.0.0.0/3", "::/64", "fe80::/10", "ff00::/8"]

/** No host of the internet has one of these addresses. */
export const NOT_PUBLIC = [...PRIVATE, ...SPECIAL]

export const isPrivateAddress = isInAny(PRIVATE)
const isSpecial = isInAny(SPECIAL)

/**
 * Whether other hosts can reach the address. False for loopback, link-local, multicast and reserved addresses, and for
 * text that is not an address.
 */
export function isReachableAddress(address: string): boolean {
  return parseIp(address) !== null && !isSpecial(address)
}

/**
 * Whether the address belongs to the internet: it is not private, shared, unique local, link-local or loopback. The
 * ranges for documentation count as public. False for text that is not an address.
 */
export function isPublicAddress(address: string): boolean {
  return isReachableAddress(address) && !isPrivateAddress(address)
}
