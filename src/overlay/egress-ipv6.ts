/**
 * The IPv6 side of the egress bridge, needed while an endpoint's network has an IPv6 subnet: its subnet, the addresses
 * of endpoints, and the host's settings.
 */
import { OvlError } from "../base/errors.ts"
import {
  bareIp,
  formatIp,
  formatSubnet,
  subnetContainsSubnet,
  parseIp,
  parseSubnet,
  type Subnet,
  subnetsOverlap,
  hostOffset,
} from "../model/addresses/ip.ts"
import type { ClusterState } from "../model/cluster-state.ts"
import {
  deviceSysctl,
  EGRESS_BRIDGE_NAME,
  type EgressIpv6,
  type EgressState,
  HOST_NAMESPACE,
} from "../model/kernel/dataplane.ts"
import { EGRESS_IPV6_POOL } from "../model/addresses/network-subnets.ts"
import { linkLocalOf } from "../model/addresses/mac.ts"
import type { FirewallState } from "../model/kernel/firewall.ts"
import type { NetworkRecord } from "../model/networks/network.ts"
import type { HostFacts, Ipv6Facts, ObservedEgress } from "../model/kernel/observed.ts"
import type { Operation } from "../model/kernel/operation.ts"
import { disableEgressIpv6, enableIpv6, isIpv6Text, setSysctl } from "./operations.ts"

/** The IPv6 subnets are numbered like the IPv4 subnets: `fd6f:766c:6777:12::/64` goes with 172.18.0.0/16. */
const FIRST_SUBNET = 0x12n
const LAST_SUBNET = 0x1fn
const PREFIX = 64
const SUBNET_SHIFT = 64n
const GROUP_BITS = 16
const POOL_FIRST_GROUP = formatSubnet(EGRESS_IPV6_POOL).split(":")[0]!

export const IPV6_FORWARDING_KEY = "net.ipv6.conf.all.forwarding"

/**
 * The gateway address of the egress bridge, such as `fd6f:766c:6777:12::1/64`: `current` if the bridge has one, else in
 * the first subnet that does not overlap a route or address of the host or a network of the cluster. Errors:
 * `egress_subnet_taken` (conflict) if none is free.
 */
export function chooseEgressIpv6(
  addresses: HostFacts["addresses"],
  routes: Ipv6Facts["routes"],
  clusterState: Pick<ClusterState, "networks">,
  current: string | null,
): string {
  if (current !== null) return current
  const taken = [
    ...routes.filter(({ device }) => device !== EGRESS_BRIDGE_NAME).map(({ dst }) => dst),
    ...addresses.filter(({ device }) => device !== EGRESS_BRIDGE_NAME).map(({ address }) => `${bareIp(address)}/128`),
  ].flatMap(subnetIn)
  for (const { subnets } of clusterState.networks.values())
    for (const { subnet } of subnets) if (mayOverlapPool(subnet)) taken.push(...subnetIn(subnet))
  for (let number = FIRST_SUBNET; number <= LAST_SUBNET; number++) {
    const subnet: Subnet = { family: 6, address: EGRESS_IPV6_POOL.address | (number << SUBNET_SHIFT), prefix: PREFIX }
    if (taken.some((other) => subnetsOverlap(subnet, other))) continue
    return `${formatIp({ family: 6, value: subnet.address + 1n })}/${PREFIX}`
  }
  throw new OvlError(
    "egress_subnet_taken",
    `egress bridge: all of ${formatSubnet(EGRESS_IPV6_POOL)} overlaps a route`,
    {
      hint: "check `ip -6 route`, or create the network with --internal",
    },
  )
}

/**
 * A cheap test of whether a subnet in canonical form may overlap the range from which egress bridges get their IPv6
 * subnets. It avoids parsing the subnets of all networks.
 */
function mayOverlapPool(subnet: string): boolean {
  return subnet.startsWith(POOL_FIRST_GROUP) || Number(subnet.slice(subnet.indexOf("/") + 1)) < GROUP_BITS
}

/** Parses an IPv6 address or prefix into a list with its subnet. The list is empty for `default` and for IPv4. */
function subnetIn(text: string): Subnet[] {
  if (!isIpv6Text(text)) return []
  return [parseSubnet(text.includes("/") ? text : `${text}/128`)]
}

/** The subnet of a gateway address, such as `fd6f:766c:6777:12::/64`. */
export function egressIpv6Subnet(address: string): string {
  const value = (parseIp(bareIp(address))?.value ?? 0n) >> SUBNET_SHIFT
  return formatSubnet({ family: 6, address: value << SUBNET_SHIFT, prefix: PREFIX })
}

/**
 * The IPv6 address that goes with an IPv4 address on the bridge. It has the same position, so it is free if the IPv4
 * address is.
 */
export function egressIpv6For(ip: string, bridgeAddress: string): string {
  return addressAt(hostOffset(ip), bridgeAddress)
}

/**
 * Returns the IPv6 egress address of an endpoint without an IPv4 address on the bridge. It is made of 60 bits of the
 * endpoint's id, and lies above all results of `egressIpv6For`.
 */
export function egressIpv6OfId(endpointId: string, bridgeAddress: string): string {
  return addressAt(BigInt(`0x8${endpointId.slice(0, 15)}`), bridgeAddress)
}

function addressAt(offset: bigint, bridgeAddress: string): string {
  const network = (parseIp(bareIp(bridgeAddress))?.value ?? 0n) >> SUBNET_SHIFT
  return `${formatIp({ family: 6, value: (network << SUBNET_SHIFT) | offset })}/${PREFIX}`
}

/** Returns true if the network has an IPv6 subnet, and its endpoints therefore have IPv6 egress. */
export function hasIpv6Subnet(network: Pick<NetworkRecord, "subnets"> | undefined): boolean {
  return network?.subnets.some(({ subnet }) => isIpv6Text(subnet)) ?? false
}

/** The wanted IPv6 state of the bridge and the host; null without IPv6. */
export function egressIpv6(address: string | null, ipv6: Ipv6Facts | null, facts: HostFacts): EgressIpv6 | null {
  if (address === null || ipv6 === null) return null
  const switches = !ipv6.forwarding
  // On a host that was a router before ovl, accept_ra is left to the administrator.
  const listening = switches || facts.ipv6Switched ? ipv6.listening : []
  return { address, switches, listening, bridgesFiltered: ipv6.bridgesFiltered }
}

/** The IPv6 part of the host's firewall state. */
export function egressIpv6Rules(
  address: string,
  ipv6: Ipv6Facts,
  facts: HostFacts,
): NonNullable<NonNullable<FirewallState["egress"]>["ipv6"]> {
  const guarded = (facts.ipv6Switched ?? false) || !ipv6.forwarding
  return { subnet: egressIpv6Subnet(address), guarded, bridgesFiltered: ipv6.bridgesFiltered }
}

/** Returns the operations that give a new egress bridge its IPv6 settings and addresses, or that disable IPv6 on it. */
export function addEgressIpv6({ mac, ipv6 }: Pick<EgressState, "mac" | "ipv6">): Operation[] {
  if (ipv6 === null) return [disableEgressIpv6()]
  const name = EGRESS_BRIDGE_NAME
  const addresses = egressIpv6Addresses({ mac, ipv6 })
  return [
    ...enableIpv6(HOST_NAMESPACE, name),
    ...addresses.map((address): Operation => ({ op: "addr-add", ns: HOST_NAMESPACE, name, address })),
  ]
}

/** Returns the bridge's IPv6 addresses. Its link-local address is the source of the host's neighbour solicitations. */
export function egressIpv6Addresses({ mac, ipv6 }: Pick<EgressState, "mac" | "ipv6">): string[] {
  return ipv6 === null ? [] : [ipv6.address, linkLocalOf(mac)]
}

/**
 * Returns the operations that repair the IPv6 sysctls of an existing egress bridge; `planAddresses` repairs its
 * addresses.
 */
export function repairEgressIpv6({ ipv6 }: Pick<EgressState, "ipv6">, observed: ObservedEgress): Operation[] {
  if (ipv6 === null) return observed.ipv6Off ? [] : [disableEgressIpv6()]
  return observed.ipv6Off || observed.acceptsRouterAdvertisements ? enableIpv6(HOST_NAMESPACE, EGRESS_BRIDGE_NAME) : []
}

/**
 * Returns the operations that set `accept_ra` and then switch forwarding on. Forwarding comes last, because at that
 * moment the kernel forgets the routers of devices that do not accept advertisements while forwarding
 * (rt6_purge_dflt_routers in net/ipv6/route.c).
 */
export function enableIpv6Forwarding({ ipv6 }: Pick<EgressState, "ipv6">): Operation[] {
  if (ipv6 === null) return []
  const on = (key: string, value: string) => setSysctl(HOST_NAMESPACE, key, value, true)
  return [
    ...ipv6.listening.map((device) => on(deviceSysctl(6, device, "accept_ra"), "2")),
    ...(ipv6.switches ? [on(IPV6_FORWARDING_KEY, "1")] : []),
  ]
}

/** Returns the egress bridge's address in EGRESS_IPV6_POOL, which tells its subnet, or null if it has none. */
export function currentEgressIpv6(addresses: readonly string[]): string | null {
  return addresses.find((address) => subnetIn(egressIpv6Subnet(address)).some(isOfPool)) ?? null
}

function isOfPool(subnet: Subnet): boolean {
  return subnetContainsSubnet(EGRESS_IPV6_POOL, subnet)
}
