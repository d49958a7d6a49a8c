/**
 * IPv4 and IPv6 addresses and subnets, as big integers. Addresses are formatted canonically (RFC 5952 for IPv6), so
 * that equal addresses have equal texts: they are keys in the store and are compared with the kernel's.
 */
import { assert } from "../../base/assert.ts"
import { OvlError } from "../../base/errors.ts"

export type Family = 4 | 6

/** The error codes for a text that is not a subnet. The caller picks one by what the subnet is for. */
type SubnetCode = "subnet_invalid" | "ip_range_invalid" | "route_invalid"

export interface Ip {
  family: Family
  value: bigint
}

/** A subnet of either family. `address` is the network address: its host bits are zero. */
export interface Subnet {
  family: Family
  address: bigint
  prefix: number
}

export const ADDRESS_BITS: Record<Family, number> = { 4: 32, 6: 128 }
const GROUPS = 8
const GROUP_DIGITS = 4
const IPV4_PATTERN = /^(0|[1-9]\d{0,2})\.(0|[1-9]\d{0,2})\.(0|[1-9]\d{0,2})\.(0|[1-9]\d{0,2})$/
const PREFIX_PATTERN = /^(0|[1-9]\d{0,2})$/
export const SUBNET_EXAMPLES: Record<Family, string> = { 4: "10.65.10.0/24", 6: "fd00:65:10::/64" }

/** Parses an IPv4 address, or returns null. Leading zeros are refused, because some programs read them as octal. */
export function parseIpv4(text: string): number | null {
  const match = IPV4_PATTERN.exec(text)
  if (!match) return null
  let address = 0
  for (let at = 1; at <= 4; at++) {
    const octet = Number(match[at])
    if (octet > 255) return null
    address = address * 256 + octet
  }
  return address
}

export function formatIpv4(address: number): string {
  assert(Number.isInteger(address) && address >= 0 && address <= 0xffffffff, `not an IPv4 address: ${address}`)
  return [24, 16, 8, 0].map((shift) => (address >>> shift) & 255).join(".")
}

/** Whether the text is an IPv6 address in any of the forms of RFC 4291 section 2.2. */
export function isIpv6(text: string): boolean {
  const halves = text.split("::")
  if (halves.length > 2) return false
  const groups = halves.map((half) => (half === "" ? [] : half.split(":")))
  const all = groups.flat()
  const embedded = all.at(-1)?.includes(".") ? all.pop() : undefined
  if (embedded !== undefined && parseIpv4(embedded) === null) return false
  if (!all.every((group) => /^[0-9a-fA-F]{1,4}$/.test(group))) return false
  const count = all.length + (embedded === undefined ? 0 : 2)
  return halves.length === 2 ? count < 8 : count === 8
}

/** Whether the text is an address of either family, without a prefix length. */
export function isAddress(text: string): boolean {
  return parseIpv4(text) !== null || isIpv6(text)
}

/** Parses a bare address. Returns null for any other text, including an address with a prefix length or a zone. */
export function parseIp(text: string): Ip | null {
  const ipv4 = parseIpv4(text)
  if (ipv4 !== null) return { family: 4, value: BigInt(ipv4) }
  if (!isIpv6(text)) return null
  const digits = ipv6Groups(text).map((group) => group.toString(16).padStart(GROUP_DIGITS, "0"))
  return { family: 6, value: BigInt(`0x${digits.join("")}`) }
}

/**
 * Returns the eight groups of a valid IPv6 address (RFC 4291 section 2.2). The groups are plain numbers, since a
 * reconcile converts thousands of addresses, and arithmetic on big integers would take a third of its time.
 */
function ipv6Groups(text: string): number[] {
  const groups: number[] = []
  let gapAt = -1
  for (const part of text.split(":")) {
    const embedded = part.includes(".") ? parseIpv4(part) : null
    if (embedded !== null) groups.push(Math.floor(embedded / 65_536), embedded % 65_536)
    else if (part === "") gapAt = groups.length
    else groups.push(Number.parseInt(part, 16))
  }
  while (groups.length < GROUPS) groups.splice(gapAt, 0, 0)
  return groups
}

export function formatIp({ family, value }: Ip): string {
  assert(value >= 0n && value >> BigInt(ADDRESS_BITS[family]) === 0n, "no address of its family", value)
  if (family === 4) return formatIpv4(Number(value))
  const digits = value.toString(16).padStart(GROUPS * GROUP_DIGITS, "0")
  const groups: number[] = []
  for (let at = 0; at < digits.length; at += GROUP_DIGITS)
    groups.push(Number.parseInt(digits.slice(at, at + GROUP_DIGITS), 16))
  return formatIpv6Groups(groups)
}

export function formatIpv6Groups(groups: readonly number[]): string {
  const zeros = longestZeroRun(groups)
  const hex = groups.map((group) => group.toString(16))
  if (zeros.length < 2) return hex.join(":")
  return `${hex.slice(0, zeros.start).join(":")}::${hex.slice(zeros.start + zeros.length).join(":")}`
}

/** Finds the longest run of zero groups, and the first one if several are equally long (RFC 5952 section 4.2.3). */
function longestZeroRun(groups: readonly number[]): { start: number; length: number } {
  let best = { start: 0, length: 0 }
  for (let start = 0; start < groups.length; start++) {
    let length = 0
    while (groups[start + length] === 0) length++
    if (length > best.length) best = { start, length }
    start += length
  }
  return best
}

/** The 4 or 16 bytes of an address in network byte order. The text must be a valid address. */
export function ipBytes(text: string): Uint8Array {
  const ipv4 = parseIpv4(text)
  if (ipv4 !== null) return Uint8Array.of(ipv4 >>> 24, ipv4 >>> 16, ipv4 >>> 8, ipv4)
  assert(isIpv6(text), "no address", text)
  const groups = ipv6Groups(text)
  const bytes = new Uint8Array(2 * GROUPS)
  for (let at = 0; at < GROUPS; at++) {
    bytes[2 * at] = groups[at]! >> 8
    bytes[2 * at + 1] = groups[at]!
  }
  return bytes
}

/** The reverse of `ipBytes`. */
export function ipText(bytes: Uint8Array): string {
  if (bytes.length === 4) return bytes.join(".")
  const groups: number[] = []
  for (let at = 0; at < bytes.length; at += 2) groups.push((bytes[at]! << 8) | bytes[at + 1]!)
  return formatIpv6Groups(groups)
}

/** The canonical text of an address, or null for anything else. */
export function canonicalIp(text: string): string | null {
  const ip = parseIp(text)
  return ip && formatIp(ip)
}

/** Returns the address family of a text, which must be a valid address or subnet. */
export function familyOf(text: string): Family {
  return text.includes(":") ? 6 : 4
}

/**
 * Parses a subnet in CIDR form. Throws `code` (usage) for malformed text or if host bits are set; in the second case
 * the hint has the correct subnet.
 */
export function parseSubnet(text: string, code: SubnetCode = "subnet_invalid"): Subnet {
  const slash = text.indexOf("/")
  const ip = parseIp(slash < 0 ? text : text.slice(0, slash))
  if (ip === null)
    throw subnetError(code, text, "not a subnet", `write it as ${SUBNET_EXAMPLES[4]} or ${SUBNET_EXAMPLES[6]}`)
  const { family } = ip
  const bits = ADDRESS_BITS[family]
  const prefixText = slash < 0 ? "" : text.slice(slash + 1)
  const prefix = PREFIX_PATTERN.test(prefixText) ? Number(prefixText) : Number.NaN
  if (!(prefix <= bits)) {
    const why = `the prefix length must be a number from 0 to ${bits}`
    throw subnetError(code, text, why, `write it as ${SUBNET_EXAMPLES[family]}`)
  }
  const address = (ip.value >> BigInt(bits - prefix)) << BigInt(bits - prefix)
  const subnet: Subnet = { family, address, prefix }
  if (address === ip.value) return subnet
  throw subnetError(code, text, "host bits are set", `did you mean ${formatSubnet(subnet)}?`)
}

/** The subnet of a valid address with its prefix length, such as `10.65.10.2/24`. A bare address is its own subnet. */
export function subnetOfInterface(address: string): Subnet {
  const { family, value } = parseIp(bareIp(address))!
  const prefix = Number(address.split("/")[1] ?? ADDRESS_BITS[family])
  const hostBits = BigInt(ADDRESS_BITS[family] - prefix)
  return { family, address: (value >> hostBits) << hostBits, prefix }
}

/** Returns the position in its subnet of a valid address with its prefix length: 2 for `10.65.10.2/24`. */
export function hostOffset(address: string): bigint {
  return parseIp(bareIp(address))!.value - subnetOfInterface(address).address
}

/** Parses an IPv4 subnet as `parseSubnet` does, and refuses one of IPv6. */
export function parseIpv4Subnet(text: string): Subnet {
  if (parseIpv4(bareIp(text)) !== null) return parseSubnet(text)
  throw subnetError("subnet_invalid", text, "not an IPv4 subnet", `write it as ${SUBNET_EXAMPLES[4]}`)
}

function subnetError(code: SubnetCode, text: string, why: string, correction: string): OvlError {
  return new OvlError(code, `subnet ${text}: ${why}`, { kind: "usage", hint: { correction } })
}

/** The prefix that has only this address. */
export function hostPrefix(address: string): string {
  return `${address}/${ADDRESS_BITS[familyOf(address)]}`
}

export function formatSubnet({ family, address, prefix }: Subnet): string {
  return `${formatIp({ family, value: address })}/${prefix}`
}

export function subnetSize(subnet: Subnet): bigint {
  return 1n << BigInt(ADDRESS_BITS[subnet.family] - subnet.prefix)
}

export function lastAddress(subnet: Subnet): bigint {
  return subnet.address + subnetSize(subnet) - 1n
}

export function subnetContains(subnet: Subnet, ip: Ip): boolean {
  return ip.family === subnet.family && ip.value >= subnet.address && ip.value <= lastAddress(subnet)
}

export function subnetContainsSubnet(outer: Subnet, inner: Subnet): boolean {
  return inner.prefix >= outer.prefix && subnetContains(outer, { family: inner.family, value: inner.address })
}

export function subnetsOverlap(a: Subnet, b: Subnet): boolean {
  return subnetContainsSubnet(a, b) || subnetContainsSubnet(b, a)
}

/**
 * Returns the first address that an interface may have; `lastHostIp` returns the last. IPv4 excludes the network and
 * broadcast addresses. IPv6 has no broadcast, but its first address is the subnet-router anycast address (RFC 4291
 * section 2.6.1). A point-to-point subnet reserves no address.
 */
export function firstHostIp(subnet: Subnet): bigint {
  return subnet.address + (isPointToPoint(subnet) ? 0n : 1n)
}

export function lastHostIp(subnet: Subnet): bigint {
  return lastAddress(subnet) - (subnet.family === 4 && !isPointToPoint(subnet) ? 1n : 0n)
}

/** Returns whether the subnet is a /31 (RFC 3021) or a /127 (RFC 6164). */
export function isPointToPoint({ family, prefix }: Subnet): boolean {
  return prefix === ADDRESS_BITS[family] - 1
}

/** Why an interface in the subnet cannot have the address; null if it can. */
export function whyNotAssignable(subnet: Subnet, ip: Ip): string | null {
  if (!subnetContains(subnet, ip)) return `outside the subnet ${formatSubnet(subnet)}`
  if (ip.value < firstHostIp(subnet)) {
    return subnet.family === 4 ? "it is the network address" : "it is the subnet's router anycast address"
  }
  return ip.value > lastHostIp(subnet) ? "it is the broadcast address" : null
}

/** Returns an address without its prefix length: `10.65.10.2` for `10.65.10.2/24`. */
export function bareIp(withPrefix: string): string {
  const slash = withPrefix.indexOf("/")
  return slash < 0 ? withPrefix : withPrefix.slice(0, slash)
}

/**
 * Returns whether the text is an address that a user may request: of either family, with or without a valid prefix
 * length, such as `10.70.0.9` or `10.70.0.9/24`.
 */
export function isRequestedAddress(text: string): boolean {
  const ip = parseIp(bareIp(text))
  if (ip === null || text === bareIp(text)) return ip !== null
  const prefix = text.slice(bareIp(text).length + 1)
  return /^\d{1,3}$/.test(prefix) && Number(prefix) <= (ip.family === 4 ? 32 : 128)
}

/**
 * Removes the prefix length from a requested address, and throws `address_invalid` (usage) if that length is not its
 * subnet's. Malformed text is returned unchanged. The cluster refuses it, and any address outside the subnets.
 */
export function withoutPrefix(text: string, subnets: readonly { subnet: string }[]): string {
  const address = bareIp(text)
  const ip = parseIp(address)
  if (address === text || ip === null || !isRequestedAddress(text)) return text
  const own = subnets.find(({ subnet }) => subnetContains(parseSubnet(subnet), ip))?.subnet
  if (own === undefined || parseSubnet(own).prefix === Number(text.slice(address.length + 1))) return address
  throw new OvlError("address_invalid", `address ${text}: the network's subnet is ${own}`, {
    kind: "usage",
    hint: `leave the prefix length out: ${address}`,
  })
}
