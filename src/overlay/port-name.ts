/** How the subnets of a network determine a port's name and index, and the link routes of its workload. */
import { IPV6_POOL_MAX_ADDRESSES } from "../base/limits.ts"
import {
  bareIp,
  familyOf,
  subnetContains,
  parseIp,
  parseSubnet,
  subnetSize,
  hostOffset,
} from "../model/addresses/ip.ts"
import type { PortState } from "../model/kernel/dataplane.ts"
import type { EndpointRecord } from "../model/endpoints/endpoint.ts"

/** First interface index of the ports on a network's bridge: far above those that the kernel assigns itself. */
const OVERLAY_PORT_INDEX_BASE = 100_000
/**
 * First of the 2^28 interface indexes for ports whose address has too large an offset in its subnet to serve as a port
 * number.
 */
const OVERLAY_PORT_FAR_INDEX_BASE = 1_073_741_824

/** Returns the subnets in which an endpoint has no address. An endpoint has at most one address of each family. */
export function subnetsWithoutAddress(addresses: readonly string[], subnets: readonly string[]): readonly string[] {
  if (subnets.length <= addresses.length) return []
  return subnets.filter((subnet) => !addresses.some((address) => isOf(subnet, address)))
}

function isOf(subnet: string, address: string): boolean {
  return subnetContains(parseSubnet(subnet), parseIp(bareIp(address))!)
}

/**
 * Returns a port's name and index, which follow from the address's offset in its subnet. They use the endpoint's id
 * instead if a user-chosen address has too large an offset, or if the network has no subnet.
 */
export function portName({ id, ip }: EndpointRecord, subnets: readonly string[]): Pick<PortState, "device" | "index"> {
  const offset = ip === null ? Number.POSITIVE_INFINITY : hostOffset(ip)
  if (ip !== null && offset <= IPV6_POOL_MAX_ADDRESSES) {
    const number = Number(offset) + offsetsBefore(ip, subnets)
    return { device: `veth${number}`, index: OVERLAY_PORT_INDEX_BASE + number }
  }
  return { device: `veth${id.slice(0, 10)}x`, index: OVERLAY_PORT_FAR_INDEX_BASE + Number.parseInt(id.slice(0, 7), 16) }
}

/** Returns the number of address positions in the subnets of the same family that precede the address's subnet. */
function offsetsBefore(address: string, subnets: readonly string[]): number {
  const family = familyOf(address)
  const familySubnets = subnets.filter((subnet) => familyOf(subnet) === family)
  if (familySubnets.length < 2) return 0
  const before = familySubnets.slice(
    0,
    familySubnets.findIndex((subnet) => isOf(subnet, address)),
  )
  const sizes = before.map((subnet) => Math.min(Number(subnetSize(parseSubnet(subnet))), IPV6_POOL_MAX_ADDRESSES + 1))
  return sizes.reduce((sum, size) => sum + size, 0)
}
