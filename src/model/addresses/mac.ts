/**
 * Ethernet addresses. An endpoint's MAC is 02:42 followed by its IPv4 address, so peers' cached neighbour entries stay
 * correct when the address is reused. An IPv6-only endpoint has 0a and a hash of its address; on a network without a
 * subnet, the hash is of its name. Devices inside ovl's own namespaces have 06 and a hash, so that their MACs never
 * conflict with an endpoint's.
 */
import { fnv1a } from "../../base/hash.ts"
import { type Hint, OvlError } from "../../base/errors.ts"
import { formatIpv6Groups, parseSubnet, subnetContains, formatIpv4, parseIpv4 } from "./ip.ts"

/**
 * Matches the accepted forms of a MAC: `02:42:0a:41:0a:02`, `02-42-...` as in Windows, `0242.0a41.0a02` as in Cisco's
 * IOS, `0242-0a41-0a02`, or without separators.
 */
const MAC_PATTERN =
  /^(?:[0-9a-f]{2}([:-])[0-9a-f]{2}(?:\1[0-9a-f]{2}){4}|[0-9a-f]{4}([:.-])[0-9a-f]{4}\2[0-9a-f]{4}|[0-9a-f]{12})$/
const FORM_HINT = { correction: "write it as 02:42:0a:41:0a:02" }
/** Docker's prefix: locally administered (IEEE 802c), unicast. */
const ENDPOINT_MAC_PREFIX = "02:42"
/** The MAC prefix of endpoints without an IPv4 address; locally administered, unicast. */
const NO_IPV4_MAC_PREFIX = "0a"
/** The MAC prefix of devices that are not endpoints; locally administered, unicast. */
const HIDDEN_MAC_PREFIX = "06"
const HEX_BYTES = Array.from({ length: 256 }, (_, byte) => byte.toString(16).padStart(2, "0"))

/**
 * An endpoint's MAC in lower case with colons.
 * Errors: `mac_invalid` (usage) when it is malformed, all zeros, or a group address, which no interface may have.
 */
export function parseMac(text: string): string {
  const lower = text.toLowerCase()
  if (!MAC_PATTERN.test(lower)) throw macInvalid(text, "not an Ethernet address", FORM_HINT)
  const mac = lower.replace(/[:.-]/g, "").replace(/..(?=.)/g, "$&:")
  if (mac === "00:00:00:00:00:00") throw macInvalid(text, "all zeros", FORM_HINT)
  const first = Number.parseInt(mac.slice(0, 2), 16)
  if (first & 1) throw macInvalid(text, "a group address", "the first byte of an interface's address is even")
  return mac
}

export function macInvalid(text: string, why: string, hint: Hint): OvlError {
  return new OvlError("mac_invalid", `MAC ${text}: ${why}`, { hint })
}

/** The MAC of an endpoint, and of the gateway on br0 of every node: 02:42 and the IPv4 address. */
export function macOfIpv4(address: number): string {
  return `${ENDPOINT_MAC_PREFIX}:${fourBytes(address)}`
}

/** The IPv4 address in a MAC of the form 02:42:a:b:c:d; null for any other MAC. */
export function ipv4OfMac(mac: string): number | null {
  if (!mac.startsWith(`${ENDPOINT_MAC_PREFIX}:`)) return null
  const octets = mac
    .split(":")
    .slice(2)
    .map((byte) => Number.parseInt(byte, 16))
  return parseIpv4(octets.join("."))
}

/** Returns the address of these subnets from which the MAC is derived, or null. */
export function addressOfMac(mac: string, subnets: readonly { subnet: string }[]): string | null {
  const address = ipv4OfMac(mac)
  if (address === null) return null
  const ip = { family: 4, value: BigInt(address) } as const
  return subnets.some(({ subnet }) => subnetContains(parseSubnet(subnet), ip)) ? formatIpv4(address) : null
}

/**
 * The MAC of an endpoint without an IPv4 address, from the canonical text of its IPv6 address. 40 bits of a hash may
 * collide: increase `attempt` until the MAC is unique in its network.
 */
export function macOfIpv6(address: string, attempt = 0): string {
  return hashedMac(NO_IPV4_MAC_PREFIX, attempt === 0 ? address : `${address}/${attempt}`)
}

/**
 * Derives the MAC of an endpoint on a network without a subnet from the names of its workload and network. Increase
 * `attempt` until the MAC is unique in the network.
 */
export function macOfName(workload: string, network: string, attempt = 0): string {
  return hashedMac(NO_IPV4_MAC_PREFIX, `${attempt}/${workload}.${network}/wire`.toLowerCase())
}

/** Derives an endpoint's MAC from its IP address, which is of either family and has no prefix length. */
export function macOfAddress(address: string): string {
  const ipv4 = parseIpv4(address)
  return ipv4 === null ? macOfIpv6(address) : macOfIpv4(ipv4)
}

/** The link-local address of a MAC by modified EUI-64 (RFC 4291 appendix A), with prefix length. */
export function linkLocalOf(mac: string): string {
  const bytes = mac.split(":").map((byte) => Number.parseInt(byte, 16))
  const [a = 0, b = 0, c = 0, d = 0, e = 0, f = 0] = bytes
  const groups = [((a ^ 2) << 8) | b, (c << 8) | 0xff, 0xfe00 | d, (e << 8) | f]
  return `${formatIpv6Groups([0xfe80, 0, 0, 0, ...groups])}/64`
}

/**
 * Returns the MAC of the host end of an endpoint's veth pair. It is set at creation, so that udev's MACAddressPolicy
 * does not change it later.
 */
export function hostVethMac(endpointId: string): string {
  return hiddenMac(`veth/${endpointId}`)
}

/**
 * Returns the MAC of a network's vxlan device. It differs on each node, because a bridge drops frames whose source is
 * the MAC of its own port.
 */
export function vxlanMac(networkId: string, nodeId: string): string {
  return hiddenMac(`vxlan/${networkId}/${nodeId}`)
}

/** Returns the MAC of the bridge of a network without a gateway. */
export function bridgeMac(networkId: string, nodeId: string): string {
  return hiddenMac(`bridge/${networkId}/${nodeId}`)
}

function hiddenMac(seed: string): string {
  return hashedMac(HIDDEN_MAC_PREFIX, seed)
}

/** Builds a MAC from `prefix` and 40 bits of two 32-bit FNV-1a hashes of `seed` with different offset bases. */
function hashedMac(prefix: string, seed: string): string {
  const low = fnv1a(seed)
  const high = fnv1a(seed, 0x050c5d1f)
  return `${prefix}:${hexByte(high)}:${fourBytes(low)}`
}

/** Formats a 32-bit number as four bytes of a MAC. */
function fourBytes(value: number): string {
  return `${hexByte(value >>> 24)}:${hexByte(value >>> 16)}:${hexByte(value >>> 8)}:${hexByte(value)}`
}

/** Formats the lowest byte of a number. A reconcile formats several MACs for each endpoint, so this uses a table. */
function hexByte(value: number): string {
  return HEX_BYTES[value & 255]!
}
