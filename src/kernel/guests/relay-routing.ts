/**
 * A guest has one interface, so its relay is the router to the egress bridge: it translates between the guest's address
 * and that of the egress interface, in both directions. The host's rules for egress and published ports apply unchanged.
 * It also routes to the network's other subnets and to its router, for a guest that sends these packets to the gateway.
 */
import { bareIp, type Family, familyOf } from "../../model/addresses/ip.ts"
import { GUEST_DEVICE, guestAddresses, type GuestState, isRoutedOnOverlay, relayNamespace } from "../../model/guest.ts"
import { FORWARDING_KEYS } from "../../model/sysctls.ts"
import { addr, type NetlinkSocket, neigh, route, rule as ipRule } from "../../netlink/index.ts"
import { RT_TABLE_LOCAL } from "../../netlink/constants.ts"
import { IP_PRIORITY, PRIORITY_FILTER_BRIDGED } from "../../netlink/nft-rules.ts"
import { routerAddress } from "../../packets/dhcp/frames.ts"
import { IP_HEADER_BYTES } from "../../packets/fields.ts"
import { iif, l4proto, network, not, oif, TCP_SYN } from "../firewall/matches.ts"
import type { Chain, Table } from "../tables/table.ts"
import { clampMss, dnat, DROP, MASQUERADE, type FirewallRule, rule } from "../firewall/rule.ts"
import { type RelayObject, sysctlObject, tableObject } from "../relays/objects.ts"

const NFT_TABLE = "ovl"
const GUEST_TABLE = 100
/** The guest's address is a local one of the relay, and IPv4 drops a packet from it as a martian (`fib_validate_source`). */
const OWN_SOURCE = { "all.rp_filter": "0", [`${GUEST_DEVICE}.rp_filter`]: "0", [`${GUEST_DEVICE}.accept_local`]: "1" }
const TCP_HEADER_BYTES = 20

/** `index` is that of GUEST_DEVICE. */
export function routingObjects(socket: NetlinkSocket, state: GuestState, index: number): RelayObject[] {
  const routed = guestAddresses(state)
    .filter(({ hasEgress }) => hasEgress)
    .map(({ address }) => address)
  const forwarded = guestAddresses(state).filter((own) => own.hasEgress || isRoutedOnOverlay(own))
  const sourceChecks = state.ipv4 && isRoutedOnOverlay(state.ipv4) ? Object.entries(OWN_SOURCE) : []
  // A route may cover the client of a published port.
  if (state.ipv4?.hasRoutes && state.egressDevice) sourceChecks.push([`${state.egressDevice}.rp_filter`, "0"])
  return [
    firewall(state, routed),
    tableObject(state.networkNamespace, mssTable(mssRules(state.mtu))),
    ...(state.ipv6 ? routerInterface(socket, state, index) : []),
    ...forwarded.map(({ address }) => sysctl(state, FORWARDING_KEYS[familyOf(address)], "1")),
    ...sourceChecks.map(([key, value]) => sysctl(state, `net.ipv4.conf.${key}`, value)),
    ...routed.flatMap((address) => [
      routingRules(socket, familyOf(address), state.egressDevice!),
      guestRoute(socket, { index, ip: address, mac: state.mac }),
    ]),
  ]
}

function sysctl({ tap }: GuestState, key: string, value: string): RelayObject {
  return sysctlObject(relayNamespace(tap), key, value)
}

/** The kernel answers neighbour solicitations for the router, also while the daemon is down. */
function routerInterface(socket: NetlinkSocket, state: GuestState, index: number): RelayObject[] {
  const router = routerAddress(state)
  const address: RelayObject = {
    name: `address ${router}`,
    isCorrect: () => addr.list(socket, { index, family: 6 }).some((each) => each.address === router),
    write: () => addr.replace(socket, { index, address: `${router}/64`, nodad: true }),
  }
  return [sysctl(state, `net.ipv6.conf.${GUEST_DEVICE}.disable_ipv6`, "0"), address]
}

/** The guest's address is a local one of the relay too, so the guest's table must come before the local table. */
function routingRules(socket: NetlinkSocket, family: Family, device: string): RelayObject {
  const wanted = [
    { family, priority: 1, table: GUEST_TABLE, device },
    { family, priority: 2, table: RT_TABLE_LOCAL },
  ]
  const has = (priority: number) => ipRule.list(socket, family).some((each) => each.priority === priority)
  return {
    name: `IPv${family} routing rules`,
    isCorrect: () => !has(0) && wanted.every(({ priority }) => has(priority)),
    write: () => {
      for (const each of wanted) if (!has(each.priority)) ipRule.add(socket, each)
      if (has(0)) ipRule.del(socket, { family, priority: 0, table: RT_TABLE_LOCAL })
    },
  }
}

function guestRoute(socket: NetlinkSocket, guest: { index: number; ip: string; mac: string }): RelayObject {
  const { index, ip, mac } = guest
  return {
    name: `route to ${ip}`,
    isCorrect: () =>
      route
        .list(socket, { index, table: "all" })
        .some(({ dst, table }) => table === GUEST_TABLE && bareIp(dst) === ip) &&
      neigh.list(socket, { index }).some((row) => row.ip === ip && row.mac === mac && row.state === "permanent"),
    write: () => {
      neigh.replace(socket, guest)
      route.replace(socket, { dst: ip, index, table: GUEST_TABLE })
    },
  }
}

function firewall(state: GuestState, routed: readonly string[]): RelayObject {
  const chains = [...filterChains(state), ...(routed.length > 0 ? natChains(state.egressDevice!, routed) : [])]
  return tableObject(relayNamespace(state.tap), { family: "inet", name: NFT_TABLE, chains })
}

/** A guest may ignore the MTU of its lease. TCP then needs no ICMP error, and so no daemon. */
function mssRules(mtu: number): FirewallRule[] {
  const mssOf = (family: Family) => mtu - IP_HEADER_BYTES[family] - TCP_HEADER_BYTES
  return ([4, 6] as const).map((family) => rule([network(family), TCP_SYN], clampMss(mssOf(family))))
}

/** For frames that the relay does not route. The guests of a network share it in the network's namespace. */
export function mssTable(rules: FirewallRule[]): Table {
  const chain: Chain = { name: "mss", hook: "forward", priority: PRIORITY_FILTER_BRIDGED, rules }
  return { family: "bridge", name: "ovl_guests", chains: rules.length > 0 ? [chain] : [] }
}

/** The relay must not reset the guest's connections while a filter is missing, nor route for the overlay. */
function filterChains({ overlayDevice: overlay, mtu }: GuestState): Chain[] {
  const input = (["tcp", "udp"] as const).map((name) => rule([l4proto(name)], DROP, `${name} drop`))
  const forward = [rule([iif(overlay)], DROP), rule([oif(overlay), not(iif(GUEST_DEVICE))], DROP), ...mssRules(mtu)]
  return [
    { name: "input", hook: "input", priority: IP_PRIORITY.filter, rules: input },
    { name: "forward", hook: "forward", priority: IP_PRIORITY.filter, rules: forward },
  ]
}

function natChains(egress: string, addresses: readonly string[]): Chain[] {
  const inward = addresses.map((address) => rule([iif(egress)], dnat(address)))
  const outward = [rule([oif(egress)], MASQUERADE)]
  return [
    { name: "inward", type: "nat", hook: "prerouting", priority: IP_PRIORITY.dnat, rules: inward },
    { name: "outward", type: "nat", hook: "postrouting", priority: IP_PRIORITY.snat, rules: outward },
  ]
}
