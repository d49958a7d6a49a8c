/**
 * Sets up routing in a guest's tap namespace. A guest has one interface, so the namespace is its router to the egress
 * bridge, and translates between the guest's address and the egress interface's address in both directions. The host's
 * rules for egress and published ports apply unchanged. The namespace also routes to the network's other subnets and to
 * the network's router, for a guest that sends these packets to the gateway.
 */
import { bareIp, type Family, familyOf } from "../../model/addresses/ip.ts"
import {
  GUEST_DEVICE,
  guestAddresses,
  type GuestState,
  isRoutedOnOverlay,
  tapNamespace,
} from "../../model/endpoints/guest.ts"
import { FORWARDING_KEYS } from "../../model/workloads/sysctls.ts"
import { addr, type NetlinkSocket, neigh, route, rule as ipRule } from "../../netlink/index.ts"
import { RT_TABLE_LOCAL } from "../../netlink/constants.ts"
import { routerAddress } from "../../packets/dhcp/frames.ts"
import { FAMILIES } from "../../packets/fields.ts"
import { ctMark, iif, IS_REPLY, l4proto, metaMark, network, not, oif, payload, TCP_SYN } from "../firewall/matches.ts"
import { type Chain, chainAt, type Table } from "../tables/table.ts"
import {
  ACCEPT,
  clampMss,
  dnat,
  DROP,
  MASQUERADE,
  type FirewallRule,
  rule,
  setConnectionMark,
  setMark,
} from "../firewall/rule.ts"
import { type NamespaceObject, sysctlObject, tableObject } from "../namespaces/objects.ts"
import { ZONE_QUERY_MARK } from "../../model/dns/queries.ts"
import { IP_PRIORITY, PRIORITY_FILTER_BRIDGED } from "../../netlink/nft-changes.ts"

const NFT_TABLE = "ovl"
const GUEST_TABLE = 100
/** The mark of a guest's packets whose hop limit ends in the tap namespace, and of the ICMP errors about them. */
const EXPIRED_MARK = 4_799
const HOP_LIMIT_AT = { 4: 8, 6: 7 } as const
/** The source of ICMP errors of a router that has no IPv4 address of its own (RFC 7600, 4.8). */
const DUMMY_ADDRESS = "192.0.0.8"
/**
 * The sysctls that accept packets from the guest's address. That address is also local in the tap namespace, so IPv4
 * would drop the packets as martians (`fib_validate_source`).
 */
const OWN_SOURCE = { "all.rp_filter": "0", [`${GUEST_DEVICE}.rp_filter`]: "0", [`${GUEST_DEVICE}.accept_local`]: "1" }

/**
 * Returns the tables, sysctls, routing rules and routes for a guest. `index` is the interface index of GUEST_DEVICE.
 */
export function routingObjects(socket: NetlinkSocket, state: GuestState, index: number): NamespaceObject[] {
  const routed = guestAddresses(state)
    .filter(({ hasEgress }) => hasEgress)
    .map(({ address }) => address)
  const forwarded = guestAddresses(state).filter((own) => own.hasEgress || isRoutedOnOverlay(own))
  const sourceChecks = state.ipv4 && isRoutedOnOverlay(state.ipv4) ? Object.entries(OWN_SOURCE) : []
  // The egress interface gets no reverse path filter, since a network's route may cover the client of a published port.
  if (state.ipv4?.hasRoutes && state.egressDevice) sourceChecks.push([`${state.egressDevice}.rp_filter`, "0"])
  return [
    firewall(state, routed),
    tableObject(state.networkNamespace, mssTable(mssRules(state.mtu))),
    ...(state.ipv6 ? routerInterface(socket, state, index) : []),
    ...forwarded.map(({ address }) => sysctl(state, FORWARDING_KEYS[familyOf(address)], "1")),
    ...sourceChecks.map(([key, value]) => sysctl(state, `net.ipv4.conf.${key}`, value)),
    ...(forwarded.length > 0 ? [tableObject(tapNamespace(state.tap), expiryTable())] : []),
    ...forwarded.flatMap(({ address, hasEgress }) => {
      const family = familyOf(address)
      return [
        sysctl(state, `net.ipv${family}.fwmark_reflect`, "1"),
        // An ICMP error needs a source on the guest's link. Otherwise the kernel takes the guest's own address.
        family === 4
          ? ownAddress(socket, index, `${DUMMY_ADDRESS}/32`)
          : sysctl(state, `net.ipv6.conf.${GUEST_DEVICE}.use_oif_addrs_only`, "1"),
        routingRules(socket, family, hasEgress ? state.egressDevice : null),
        guestRoute(socket, { index, ip: address, mac: state.mac }),
      ]
    }),
  ]
}

/** Marks packets that expire here. "Time exceeded" inherits the mark, and so goes to the guest instead of loopback. */
function expiryTable(): Table {
  const rules = FAMILIES.map((family) =>
    rule([iif(GUEST_DEVICE), network(family), payload("network", HOP_LIMIT_AT[family], [1])], setMark(EXPIRED_MARK)),
  )
  const chain: Chain = { name: "expiry", hook: "prerouting", priority: IP_PRIORITY.filter, rules }
  return { family: "inet", name: "ovl_expiry", chains: [chain] }
}

function sysctl({ tap }: GuestState, key: string, value: string): NamespaceObject {
  return sysctlObject(tapNamespace(tap), key, value)
}

/**
 * Puts the IPv6 router's address on the guest's interface, so that the kernel answers neighbour solicitations for it
 * even while the daemon is down.
 */
function routerInterface(socket: NetlinkSocket, state: GuestState, index: number): NamespaceObject[] {
  const address = ownAddress(socket, index, `${routerAddress(state)}/64`)
  return [sysctl(state, `net.ipv6.conf.${GUEST_DEVICE}.disable_ipv6`, "0"), address]
}

function ownAddress(socket: NetlinkSocket, index: number, address: string): NamespaceObject {
  const ip = bareIp(address)
  return {
    name: `address ${ip}`,
    isCorrect: () => addr.list(socket, { index }).some((each) => each.address === ip),
    write: () => addr.replace(socket, { index, address, nodad: familyOf(ip) === 6 }),
  }
}

/**
 * Puts the guest's routing table before the local table, because the guest's address is also local in the tap
 * namespace.
 */
function routingRules(socket: NetlinkSocket, family: Family, egress: string | null): NamespaceObject {
  const wanted = [
    ...(egress ? [{ family, priority: 1, table: GUEST_TABLE, device: egress, mark: 0, mask: 0 }] : []),
    { family, priority: 1, table: GUEST_TABLE, mark: EXPIRED_MARK, mask: 0xffff_ffff },
    { family, priority: 2, table: RT_TABLE_LOCAL, mark: 0, mask: 0 },
  ]
  const has = (priority: number, mark = 0) =>
    ipRule.list(socket, family).some((each) => each.priority === priority && each.mark === mark)
  return {
    name: `IPv${family} routing rules`,
    isCorrect: () => !has(0) && wanted.every(({ priority, mark }) => has(priority, mark)),
    write: () => {
      for (const each of wanted) if (!has(each.priority, each.mark)) ipRule.add(socket, each)
      if (has(0)) ipRule.del(socket, { family, priority: 0, table: RT_TABLE_LOCAL })
    },
  }
}

function guestRoute(socket: NetlinkSocket, guest: { index: number; ip: string; mac: string }): NamespaceObject {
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

function firewall(state: GuestState, routed: readonly string[]): NamespaceObject {
  const chains = [...filterChains(state), ...(routed.length > 0 ? natChains(state.egressDevice!, routed) : [])]
  return tableObject(tapNamespace(state.tap), { family: "inet", name: NFT_TABLE, chains })
}

/**
 * Clamps TCP's MSS, because a guest may ignore the MTU of its lease. TCP then works without the daemon's ICMP errors.
 */
function mssRules(mtu: number): FirewallRule[] {
  return FAMILIES.map((family) => rule([network(family), TCP_SYN], clampMss(mtu, family)))
}

/**
 * Builds the table that clamps the MSS of frames that the tap namespace does not route. It is in the network's
 * namespace, and the network's guests share it.
 */
export function mssTable(rules: FirewallRule[]): Table {
  const chain: Chain = { name: "mss", hook: "forward", priority: PRIORITY_FILTER_BRIDGED, rules }
  return { family: "bridge", name: "ovl_guests", chains: rules.length > 0 ? [chain] : [] }
}

/**
 * Builds the chains that keep the tap namespace from resetting the guest's connections while a tc filter is missing,
 * and from routing packets that come from the overlay. Its sockets get only the replies to the queries of zones.
 */
function filterChains({ overlayDevice: overlay, mtu, hasZones }: GuestState): Chain[] {
  const dropped = (["tcp", "udp"] as const).map((name) => rule([l4proto(name)], DROP, `${name} drop`))
  const input = hasZones ? [rule([ctMark(ZONE_QUERY_MARK), IS_REPLY], ACCEPT), ...dropped] : dropped
  const output = [rule([metaMark(ZONE_QUERY_MARK)], setConnectionMark(ZONE_QUERY_MARK))]
  const forward = [rule([iif(overlay)], DROP), rule([oif(overlay), not(iif(GUEST_DEVICE))], DROP), ...mssRules(mtu)]
  return [
    chainAt("input", IP_PRIORITY.filter, input),
    ...(hasZones ? [chainAt("output", IP_PRIORITY.filter, output)] : []),
    chainAt("forward", IP_PRIORITY.filter, forward),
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
