/** How the subnets of a network determine a port's name and index, and the link routes of its workload. */
import { IPV6_POOL_MAX_ADDRESSES } from "../base/limits.ts"
import { bareIp, familyOf, subnetContains, parseIp, parseSubnet, subnetSize } from "../model/addresses/ip.ts"
import { parseInterfaceAddress, subnetOf } from "../model/addresses/ipv4.ts"
import type { PortState } from "../model/kernel/dataplane.ts"
import type { EndpointRecord } from "../model/endpoint.ts"

/** First interface index of the ports in a hidden namespace: far above those that the kernel assigns itself. */
const OVERLAY_PORT_INDEX_BASE = 100_000
/**
 * First of the 2^28 interface indexes for ports whose address has too large an offset in its subnet to serve as a port
 * number.
 */
const OVERLAY_PORT_FAR_INDEX_BASE = 1_073_741_824

/** The subnets in which the endpoint has no address. It has one address of each family. */
export function subnetsWithoutAddress(addresses: readonly string[], subnets: readonly string[]): readonly string[] {
  if (subnets.length <= addresses.length) return []
  return subnets.filter((subnet) => !addresses.some((address) => isOf(subnet, address)))
}

function isOf(subnet: string, address: string): boolean {
  return subnetContains(parseSubnet(subnet), parseIp(bareIp(address))!)
}

/**
 * A user-chosen address may have too large an offset in its subnet to serve as a number, and an endpoint on a wire
 * has no address. The name then uses the endpoint's id.
 */
export function portName({ id, ip }: EndpointRecord, subnets: readonly string[]): Pick<PortState, "device" | "index"> {
  const offset = ip === null ? Number.POSITIVE_INFINITY : offsetInSubnet(ip)
  if (ip !== null && offset <= IPV6_POOL_MAX_ADDRESSES) {
    const number = Number(offset) + offsetsBefore(ip, subnets)
    return { device: `veth${number}`, index: OVERLAY_PORT_INDEX_BASE + number }
  }
  return { device: `veth${id.slice(0, 10)}x`, index: OVERLAY_PORT_FAR_INDEX_BASE + Number.parseInt(id.slice(0, 7), 16) }
}

/** The number of positions in the preceding subnets of the same family. */
function offsetsBefore(address: string, subnets: readonly string[]): number {
  const family = familyOf(address)
  const ofFamily = subnets.filter((subnet) => familyOf(subnet) === family)
  if (ofFamily.length < 2) return 0
  const before = ofFamily.slice(
    0,
    ofFamily.findIndex((subnet) => isOf(subnet, address)),
  )
  const sizes = before.map((subnet) => Math.min(Number(subnetSize(parseSubnet(subnet))), IPV6_POOL_MAX_ADDRESSES + 1))
  return sizes.reduce((sum, size) => sum + size, 0)
}

function offsetInSubnet(address: string): bigint | number {
  if (familyOf(address) === 4) {
    const own = parseInterfaceAddress(address)
    return own.address - subnetOf(own).address
  }
  const value = parseIp(bareIp(address))?.value ?? 0n
  const hostBits = 128n - BigInt(address.split("/")[1] ?? "128")
  return value & ((1n << hostBits) - 1n)
}
