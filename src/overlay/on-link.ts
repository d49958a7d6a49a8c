/** Derives the prefixes that the host reaches without a router from its addresses and routes. */
import {
  formatSubnet,
  parseSubnet,
  type Subnet,
  subnetOfInterface,
  subnetContainsSubnet,
} from "../model/addresses/ip.ts"
import type { HostFacts } from "../model/kernel/observed.ts"
import { NOT_PUBLIC } from "../model/nodes/node-addresses.ts"

/** A shorter route without a gateway leads to the internet, as a VPN's `0.0.0.0/1` and a tunnel's `2000::/3` do. */
const ROUTE_PREFIX_MIN = { 4: 16, 6: 32 }
const NOT_PUBLIC_SUBNETS = NOT_PUBLIC.map((each) => parseSubnet(each))

/** Returns the subnets of the host's addresses, each with its device. */
export function addressSubnets(addresses: HostFacts["addresses"]): { device: string; subnet: string }[] {
  return addresses.map(({ device, address }) => ({ device, subnet: formatSubnet(subnetOfInterface(address)) }))
}

/** Returns the public prefixes on the host's links, sorted. Routes count, since an address from DHCPv6 has no prefix. */
export function publicOnLink({ addresses, routes }: Pick<HostFacts, "addresses" | "routes">): string[] {
  const routed = routes
    .filter(({ dst, via }) => via === null && dst !== "default")
    .map(({ dst }) => subnetOfInterface(dst))
    .filter(({ family, prefix }) => prefix >= ROUTE_PREFIX_MIN[family])
  const all = [...addresses.map(({ address }) => subnetOfInterface(address)), ...routed]
  const isPublic = (subnet: Subnet) => !NOT_PUBLIC_SUBNETS.some((range) => subnetContainsSubnet(range, subnet))
  return [...new Set(all.filter(isPublic).map(formatSubnet))].sort()
}
