/**
 * Ethernet addresses. An endpoint's MAC is 02:42 and its IPv4 address: cached neighbour entries of peers stay correct
 * when the address is reused. With only an IPv6 address it is 0a and a hash of that, on a wire of its name. Devices
 * inside ovl's own namespaces have 06 and a hash, so that they never conflict with an endpoint's.
 */
import { fnv1a } from "../../base/hash.ts"
import { type Hint, OvlError } from "../../base/errors.ts"
import { formatIpv6Groups } from "./ip.ts"
import { formatIpv4, parseIpv4 } from "./ipv4.ts"

/** `02:42:0a:41:0a:02`, `02-42-...` as in Windows, `0242.0a41.0a02` as in Cisco's IOS, `0242-0a41-0a02`, or without separators. */
const MAC_PATTERN =
  /^(?:[0-9a-f]{2}([:-])[0-9a-f]{2}(?:\1[0-9a-f]{2}){4}|[0-9a-f]{4}([:.-])[0-9a-f]{4}\2[0-9a-f]{4}|[0-9a-f]{12})$/
const FORM_HINT = { correction: "write it as 02:42:0a:41:0a:02" }
/** Docker's prefix: locally administered (IEEE 802c), unicast. */
const ENDPOINT_MAC_PREFIX = "02:42"
/** For endpoints without an IPv4 address; locally administered, unicast. */
const NO_IPV4_MAC_PREFIX = "0a"
/** For devices that are not endpoints; locally administered, unicast. */
const HIDDEN_MAC_PREFIX = "06"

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
  const octets = formatIpv4(address)
    .split(".")
    .map((octet) => hexByte(Number(octet)))
  return [ENDPOINT_MAC_PREFIX, ...octets].join(":")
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

/**
 * The MAC of an endpoint without an IPv4 address, from the canonical text of its IPv6 address. 40 bits of a hash may
 * collide: increase `attempt` until the MAC is unique in its network.
 */
export function macOfIpv6(address: string, attempt = 0): string {
  return hashedMac(NO_IPV4_MAC_PREFIX, attempt === 0 ? address : `${address}/${attempt}`)
}

/** The MAC of an endpoint on a wire: the same for the same names. `attempt` is as for `macOfIpv6`. */
export function macOfName(workload: string, network: string, attempt = 0): string {
  return hashedMac(NO_IPV4_MAC_PREFIX, `${attempt}/${workload}.${network}/wire`.toLowerCase())
}

/** The MAC for an address of either family, without a prefix length. */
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
 * For the host end of an endpoint's veth pair. Set at creation, so that udev's MACAddressPolicy does not change it
 * later.
 */
export function hostVethMac(endpointId: string): string {
  return hiddenMac(`veth/${endpointId}`)
}

/**
 * For a network's vxlan device. Different on each node, as a bridge drops frames whose source is the MAC of its own
 * port.
 */
export function vxlanMac(networkId: string, nodeId: string): string {
  return hiddenMac(`vxlan/${networkId}/${nodeId}`)
}

/** For the bridge of a network without a gateway. */
export function bridgeMac(networkId: string, nodeId: string): string {
  return hiddenMac(`bridge/${networkId}/${nodeId}`)
}

function hiddenMac(seed: string): string {
  return hashedMac(HIDDEN_MAC_PREFIX, seed)
}

/** Two 32-bit FNV-1a hashes with different offset bases, cut to the 40 bits after the first byte. */
function hashedMac(prefix: string, seed: string): string {
  const low = fnv1a(seed)
  const high = fnv1a(seed, 0x050c5d1f)
  const bytes = [high & 255, low >>> 24, (low >>> 16) & 255, (low >>> 8) & 255, low & 255]
  return [prefix, ...bytes.map(hexByte)].join(":")
}

function hexByte(byte: number): string {
  return byte.toString(16).padStart(2, "0")
}
