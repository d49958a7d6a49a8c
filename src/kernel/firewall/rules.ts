/**
 * The host's rules, in the terms of iptables: ovl's chains with their rules, and the jumps to them from other chains.
 * All chains are named OVL-*. OVL-USER belongs to the administrator: it is created and never written to. Pure.
 */
import { type Family, familyOf, formatSubnet, hostPrefix, parseSubnet, subnetSize } from "../../model/addresses/ip.ts"
import {
  DOCKER_USER_CHAIN,
  type EgressSource,
  type FirewallState,
  portsOfFamily,
  type PublishedPort,
  type RouterInput,
  type ReplyTable,
  type TableName,
  USER_CHAIN,
} from "../../model/kernel/firewall.ts"
import {
  ctMark,
  ctState,
  daddr,
  type Devices,
  dport,
  FROM_BRIDGE,
  ICMP,
  icmpType,
  iif,
  IS_OPEN,
  markBit,
  not,
  oif,
  saddr,
  TO_BRIDGE,
  TO_THIS_HOST,
} from "./matches.ts"
import { memberInputRules } from "./member-guard.ts"
import { FROM_TRANSIT, TO_TRANSIT } from "../services/ports/rules.ts"
import { PORTS_CHAIN, portChains } from "./port-chains.ts"
import { isMappable } from "./port-map.ts"
import { IN_VPN_MARK, REPLY_MARK_MASK, replyDevices, replyMarks, VPN_BYPASS_MARK, vpnOf } from "./reply-routes.ts"
import {
  ACCEPT,
  DROP,
  jump,
  MASQUERADE,
  type Match,
  restoreMark,
  RETURN,
  type FirewallRule,
  rule,
  setConnectionMark,
  snat,
  type Action,
  setMarkBits,
} from "./rule.ts"
import { bypassDevice } from "../../model/routing/vpn.ts"
import { isTransitDevice, TRANSIT_DEVICE_PREFIX } from "../../model/services/transit.ts"
import { HELLO_PORT, TUNNEL_DEVICE, TUNNEL_PORT } from "../../model/tunnel/addresses.ts"
import { BRIDGED_BIT } from "./bridged-mark.ts"

export const SOURCE_NAT_CHAIN = "OVL-POSTROUTING"
export const GUARD_CHAIN = "OVL-GUARD"
const DOCKER_PORTS_CHAIN = "OVL-PUBLISHED"
const ROUTES_CHAIN = "OVL-ROUTES"
/** A jump to a chain of ovl from another one. */
export interface Hook {
  chain: string
  target: string
  rule: FirewallRule
  /**
   * Where the jump is added. Other programs may later insert rules before a `first` jump, but a `last` jump must stay
   * last.
   */
  at: "first" | "last"
}

export interface WantedTable {
  chains: ReadonlyMap<string, readonly FirewallRule[]>
  hooks: readonly Hook[]
  /** True if the chain OVL-USER must exist. Its rules are not compared. */
  userChain: boolean
}

const EMPTY_TABLE: WantedTable = { chains: new Map(), hooks: [], userChain: false }

/**
 * Returns the wanted tables of one family. IPv6 rules exist only if something uses IPv6, such as a VTEP or the egress
 * bridge. If `hasPortMap` is true, the ports that `port-map.ts` translates get no rule.
 */
export function wantedTables(
  state: FirewallState,
  family: Family,
  hasDockerUser: boolean,
  hasPortMap = false,
): Record<TableName, WantedTable> {
  const egress = egressOf(state, family)
  const hasTunnel = state.tunnel === true && family === 4
  const own = state.hostMembers?.filter(({ addresses }) => addresses.some((each) => familyOf(each) === family)) ?? []
  const openPorts = family === 4 || state.wireguard?.ipv6 ? (state.wireguard?.ports ?? []) : []
  const mangle = mangleTable(state, egress, family)
  if (egress === null && !hasTunnel && own.length + openPorts.length === 0)
    return { raw: EMPTY_TABLE, mangle, filter: EMPTY_TABLE, nat: EMPTY_TABLE }
  const filter = withInput(filterTable(egress, family, hasDockerUser), [
    ...(own.length > 0 ? memberInputRules(own, [family]) : []),
    // The host stays closed to its workloads.
    ...openPorts.map((port) => rule([not(FROM_BRIDGE), dport("udp", port)], ACCEPT, "WireGuard clients")),
  ])
  return {
    raw: rawTable(egress),
    mangle,
    filter: hasTunnel ? withTunnel(filter) : filter,
    nat: natTable(egress, state.tunnel === true, hasPortMap),
  }
}

/** The inputs of the egress bridge's rules in one family. */
interface EgressRules {
  family: Family
  subnet: string
  sources: readonly EgressSource[]
  /** Conditions of forwarded packets that are dropped unless an earlier rule accepts them. */
  guards: readonly Match[][]
  /** The rules that exempt packets from `guards`. */
  exemptions: readonly FirewallRule[]
  vxlanPort: number
  published: readonly PublishedPort[]
  replies: readonly ReplyTable[]
  routers: readonly RouterInput[]
  /** True if a service has a published port. */
  hasTransit: boolean
  /** The addresses of Docker's containers, to which the host is not closed. */
  containers?: string
  /** True if packets from the bridge may have CONTAINER_BIT. */
  hasContainers: boolean
}

function egressOf(
  { egress: state, servicePorts, routerInputs = [], hasIpv6OnlyPorts }: FirewallState,
  family: Family,
): EgressRules | null {
  if (state === null) return null
  const { vxlanPort, ipv6, hasContainers = false } = state
  const hasTransit = servicePorts !== undefined
  const published = portsOfFamily(state.published, family)
  const routers = routerInputs.filter(({ from }) => familyOf(from) === family)
  const common = { family, vxlanPort, published, routers, hasTransit, hasContainers }
  if (family === 4) {
    const guards = state.guarded.map((device) => [iif(device)])
    const { subnet, sources = [], replies = [] } = state
    return { ...common, subnet, sources, guards, exemptions: [], replies }
  }
  if (!ipv6) return null
  // IPv6 forwarding has one switch for all devices. Bridged packets did not need it before, and still must pass.
  const bridged = ipv6.bridgesFiltered ? [rule([markBit(BRIDGED_BIT)], RETURN, "bridged, not forwarded")] : []
  const guards = ipv6.guarded ? [[not(FROM_BRIDGE)]] : []
  const { subnet, unguarded = [] } = ipv6
  const ofOthers = unguarded.flatMap((device) => [iif(device), oif(device)])
  const exemptions = [...ofOthers.map((match) => rule([match], RETURN, "device of another program")), ...bridged]
  const containers = containerRange({ egress: state, hasIpv6OnlyPorts })
  return { ...common, subnet, sources: [], guards, exemptions, replies: [], containers }
}

/** Returns the IPv6 addresses of Docker's containers. `egressIpv6OfId` gives out the upper half of the /64. */
export function containerRange({ egress, hasIpv6OnlyPorts }: Pick<FirewallState, "egress" | "hasIpv6OnlyPorts">) {
  if (!egress?.ipv6 || !hasIpv6OnlyPorts) return undefined
  const subnet = parseSubnet(egress.ipv6.subnet)
  return formatSubnet({ ...subnet, address: subnet.address + subnetSize(subnet) / 2n, prefix: subnet.prefix + 1 })
}

export const LOOPBACK_GUARD = rule([daddr("127.0.0.0/8"), not(iif("lo"))], DROP, "127.0.0.1 only from this host")

/**
 * Builds the table `raw`, which protects services on 127.0.0.1. While a port is published there, route_localnet makes
 * the kernel accept such addresses from the bridge. The kernel never accepts ::1 from outside (ip6_rcv_core in
 * net/ipv6/ip6_input.c).
 */
function rawTable(egress: EgressRules | null): WantedTable {
  if (egress === null || egress.family === 6) return EMPTY_TABLE
  return {
    chains: new Map([["OVL-PREROUTING", [LOOPBACK_GUARD]]]),
    hooks: [hook("PREROUTING", "OVL-PREROUTING", "first")],
    userChain: false,
  }
}

/**
 * Marks connections by the uplink that they came in by, and their replies (`reply-routes.ts`). Beside a VPN, only
 * forwarded connections get a mark, because operators keep the host's own ports, such as SSH, open by marks of their own.
 */
function mangleTable(state: FirewallState, egress: EgressRules | null, family: Family): WantedTable {
  const devices: Devices[] = replyDevices(state, family).filter((device) => !isTransitDevice(device))
  if (egress?.hasTransit) devices.push({ prefix: TRANSIT_DEVICE_PREFIX })
  const isUnmarked = ctMark(0, REPLY_MARK_MASK)
  const markFrom = (input: string | undefined, mark: number, comment: string) =>
    devices.flatMap((device) => {
      const action = setConnectionMark(mark, REPLY_MARK_MASK)
      return input ? rule([iif(input), oif(device), ctState("DNAT"), isUnmarked], action, comment) : []
    })
  const vpn = vpnOf(state, family)
  const ofTables = replyMarks(egress?.replies ?? [])
  const isMarkFree = ofTables.every(({ mark }) => mark !== IN_VPN_MARK)
  const besideVpn = [
    ...markFrom(bypassDevice(vpn), VPN_BYPASS_MARK, "ports beside a VPN"),
    ...(isMarkFree ? markFrom(vpn?.device, IN_VPN_MARK, "ports in a VPN") : []),
  ]
  const marks = ofTables.map(({ address, mark }) => {
    const matches = [daddr(`${address}/32`), not(FROM_BRIDGE), ctState("NEW")]
    return rule(matches, setConnectionMark(mark, REPLY_MARK_MASK), "connections by this uplink")
  })
  if (marks.length + besideVpn.length === 0) return EMPTY_TABLE
  const restores = devices.map((device) =>
    rule([iif(device), not(isUnmarked)], restoreMark(REPLY_MARK_MASK), "replies by the same uplink"),
  )
  const chains = new Map([["OVL-REPLIES", [...marks, ...restores]]])
  const hooks = [hook("PREROUTING", "OVL-REPLIES", "first")]
  if (besideVpn.length > 0) {
    chains.set("OVL-VPN", besideVpn)
    hooks.push(hook("FORWARD", "OVL-VPN", "first"))
  }
  return { chains, hooks, userChain: false }
}

function filterTable(egress: EgressRules | null, family: Family, hasDockerUser: boolean): WantedTable {
  const chains = new Map<string, readonly FirewallRule[]>()
  chains.set("OVL-INPUT", egress ? inputRules(egress) : [])
  const hooks: Hook[] = [hook("INPUT", "OVL-INPUT", "first")]
  if (egress) {
    const ofRouters = policyDefaultRules(egress.routers)
    if (ofRouters.length > 0) chains.set(ROUTES_CHAIN, ofRouters)
    const toRouters = ofRouters.length > 0 ? [rule([FROM_BRIDGE], jump(ROUTES_CHAIN))] : []
    const ofPorts = hasDockerUser ? dockerUserRules(egress) : []
    chains.set("OVL-FORWARD", [...toRouters, ...forwardRules(egress, hasDockerUser ? RETURN : ACCEPT)])
    if (ofPorts.length > 0) chains.set(DOCKER_PORTS_CHAIN, [rule([], jump("OVL-FORWARD")), ...ofPorts])
    hooks.push(hook("FORWARD", ofPorts.length > 0 ? DOCKER_PORTS_CHAIN : "OVL-FORWARD", "first"))
    if (egress.published.length > 0) {
      const redirect = icmpType(family, ICMP[family].redirect)
      chains.set("OVL-OUTPUT", [rule([TO_BRIDGE, redirect], DROP, "no ICMP redirects to workloads")])
      hooks.push(hook("OUTPUT", "OVL-OUTPUT", "first"))
    }
    if (hasDockerUser) hooks.push(hook(DOCKER_USER_CHAIN, "OVL-FORWARD", "first"))
    if (egress.guards.length > 0) {
      chains.set(GUARD_CHAIN, guardRules(egress))
      hooks.push(hook("FORWARD", GUARD_CHAIN, "last"))
    }
  }
  return { chains, hooks, userChain: egress !== null }
}

/**
 * Builds the rules that keep a router's packets off a VPN's default route when the host loses its route to their
 * destination. A routing rule cannot do so, because wg-quick adds its own ahead of all others.
 */
function policyDefaultRules(routers: readonly RouterInput[]): FirewallRule[] {
  return routers.flatMap(({ from, policyDefault }) => {
    if (!policyDefault) return []
    const { devices, part, except } = policyDefault
    return devices.flatMap((device) => {
      const to = (prefix: string) => [saddr(hostPrefix(from)), daddr(prefix), oif(device)]
      return [...except.map((prefix) => rule(to(prefix), RETURN)), rule(to(part), DROP, "not by a default route")]
    })
  })
}

/**
 * Builds the rules that drop forwarded packets which are not the workloads'. The exemptions come first: other programs
 * may accept their packets in a table of their own, or rely on the policy, and a DROP here would override both.
 */
function guardRules({ guards, exemptions }: EgressRules): FirewallRule[] {
  return [...exemptions, ...guards.map((matches) => rule(matches, DROP, "forwarding for workloads only"))]
}

/** Puts rules at the start of the input chain. */
function withInput(table: WantedTable, rules: FirewallRule[]): WantedTable {
  const input = [...rules, ...(table.chains.get("OVL-INPUT") ?? [])]
  return { ...table, chains: new Map([...table.chains, ["OVL-INPUT", input]]) }
}

/**
 * Adds rules that accept packets from the tunnel's devices. WireGuard has authenticated these packets, so they bypass
 * a policy of DROP.
 */
function withTunnel(table: WantedTable): WantedTable {
  const devices = { prefix: TUNNEL_DEVICE }
  const { chains, hooks, userChain } = withInput(table, [rule([iif(devices)], ACCEPT, "from the tunnel")])
  const relay = [rule([iif(devices), oif(devices)], ACCEPT, "relay between nodes behind NAT")]
  return {
    chains: new Map([...chains, ["OVL-RELAY", relay]]),
    hooks: [...hooks, hook("FORWARD", "OVL-RELAY", "first")],
    userChain,
  }
}

function natTable(egress: EgressRules | null, hasTunnel: boolean, hasPortMap: boolean): WantedTable {
  if (egress === null) return EMPTY_TABLE
  // Source NAT matches only workload addresses, so it never applies to the overlay's outer packets.
  const fromWorkload = saddr(egress.subnet)
  const out = rule([fromWorkload, not(TO_BRIDGE)], MASQUERADE, "source NAT")
  const sources = egress.sources.map(({ device, dst, address }) => {
    const matches = [fromWorkload, ...(dst === null ? [] : [daddr(dst)]), oif(device)]
    return rule(matches, snat(address), "source NAT to the address of this host")
  })
  const hooks = [hook("POSTROUTING", SOURCE_NAT_CHAIN, "first")]
  const chains = new Map([[SOURCE_NAT_CHAIN, [...sources, out, ...returnRules(egress)]]])
  // The jumps to the chain of published ports are written even if that chain is empty: their position shows whether
  // another program has inserted rules ahead of the ports.
  if (egress.published.length > 0) {
    const ports = hasPortMap ? egress.published.filter((port) => !isMappable(port)) : egress.published
    const reserved = rule([dport("udp", TUNNEL_PORT, HELLO_PORT)], RETURN, "ports of the tunnel")
    for (const [name, rules] of portChains(ports))
      chains.set(name, hasTunnel && name === PORTS_CHAIN ? [reserved, ...rules] : rules)
    // Connections to ::1 are not translated, because the kernel would drop their replies.
    const local = egress.family === 6 ? [not(daddr("::1/128"))] : []
    for (const chain of ["PREROUTING", "OUTPUT"])
      hooks.push(hook(chain, PORTS_CHAIN, "first", [...local, TO_THIS_HOST]))
  }
  return { chains, hooks, userChain: false }
}

/**
 * Masquerades connections to published ports from clients that the workload's reply would not reach through the bridge.
 * Workloads see the real address of all other clients.
 */
function returnRules({ family, subnet, published }: EgressRules): FirewallRule[] {
  if (published.length === 0) return []
  const fromHost = rule([saddr("127.0.0.0/8"), TO_BRIDGE], MASQUERADE, "from this host to a published port")
  return [
    ...(family === 4 ? [fromHost] : []),
    rule([saddr(subnet), TO_BRIDGE, ctState("DNAT")], MASQUERADE, "from a workload to a published port"),
  ]
}

/** Accepts neighbour discovery from workloads. The anti-spoof rules check the addresses in these messages. */
export const NEIGHBOUR_DISCOVERY = [ICMP[6].neighbourSolicit, ICMP[6].neighbourAdvert].map((type) =>
  rule([FROM_BRIDGE, icmpType(6, type)], ACCEPT, "neighbour discovery of the gateway"),
)

/** The bit of a packet's mark by which `bridge-guard.ts` knows that OVL-INPUT or OVL-FORWARD has judged the packet. */
export const JUDGED_BIT = 0x0800_0000

/**
 * The bit that `bridge-guard.ts` sets in the marks of the packets and connections of Docker's containers, since iptables
 * matches only whole MACs.
 */
export const CONTAINER_BIT = 0x0200_0000
const FROM_CONTAINER = [FROM_BRIDGE, markBit(CONTAINER_BIT)]
const REPLY_TO_CONTAINER = [TO_BRIDGE, ctMark(CONTAINER_BIT, CONTAINER_BIT), IS_OPEN]

function judged(matches: readonly Match[]): FirewallRule {
  return rule(matches, setMarkBits(JUDGED_BIT, JUDGED_BIT), "judged here")
}

function inputRules(egress: EgressRules): FirewallRule[] {
  return [
    // All other packets for the host, VXLAN among them, leave here. A comment would be one more match for each of them.
    rule([not(FROM_BRIDGE)], RETURN),
    rule([FROM_BRIDGE, dport("udp", egress.vxlanPort)], DROP, "no VXLAN from workloads"),
    ...(egress.family === 6 ? NEIGHBOUR_DISCOVERY : []),
    rule([not(saddr(egress.subnet)), FROM_BRIDGE], DROP, "no spoofed source address"),
    rule([FROM_BRIDGE, IS_OPEN], RETURN, "replies to this host"),
    judged([FROM_BRIDGE]),
    rule([FROM_BRIDGE], jump(USER_CHAIN), "rules of the administrator"),
    ...egress.routers.map(({ from, to }) =>
      rule([saddr(hostPrefix(from)), daddr(to), FROM_BRIDGE], RETURN, "destination of a route"),
    ),
    ...(egress.containers ? [rule([saddr(egress.containers), FROM_BRIDGE], RETURN, "containers of Docker")] : []),
    ...(egress.hasContainers ? [rule(FROM_CONTAINER, RETURN, "containers with one interface")] : []),
    rule([FROM_BRIDGE], DROP, "this host is closed to workloads"),
  ]
}

/**
 * Builds the rules that accept connections to published ports, and the packets of Docker's containers, after
 * DOCKER-USER, where fail2ban and ufw-docker keep their bans.
 * That chain jumps to OVL-FORWARD, which therefore cannot jump back, and leaves these packets undecided.
 */
function dockerUserRules({ published, hasTransit, hasContainers }: EgressRules): FirewallRule[] {
  const devices = [...(hasTransit ? [FROM_TRANSIT, TO_TRANSIT] : []), ...(published.length > 0 ? [TO_BRIDGE] : [])]
  const afterUserRules = (matches: Match[], comment: string) => [
    rule(matches, jump(DOCKER_USER_CHAIN)),
    rule(matches, ACCEPT, comment),
  ]
  return [
    ...devices.flatMap((device) => afterUserRules([device, ctState("DNAT")], "published")),
    ...(hasContainers ? afterUserRules(REPLY_TO_CONTAINER, "replies to containers") : []),
    ...(hasContainers ? afterUserRules(FROM_CONTAINER, "containers to the outside") : []),
  ]
}

/** Docker's chain that drops packets to its bridges. Versions without it drop them in the table `raw`. */
export const DOCKER_ISOLATION_CHAIN = "DOCKER-ISOLATION-STAGE-2"

/** Keeps Docker's containers on the egress bridge from those on Docker's bridges. The state must have `hasContainers`. */
export function withDockerIsolation(table: WantedTable): WantedTable {
  const rules = table.chains.get(DOCKER_PORTS_CHAIN)
  if (!rules) return table
  const isolation = rule([...FROM_CONTAINER, not(ctState("DNAT"))], jump(DOCKER_ISOLATION_CHAIN))
  return { ...table, chains: new Map([...table.chains, [DOCKER_PORTS_CHAIN, rules.toSpliced(-1, 0, isolation)]]) }
}

/**
 * Builds the chain OVL-FORWARD. Its first drops precede OVL-USER, so that an ACCEPT there does not bypass them. A
 * workload's VXLAN packet would leave with this node's address, and other nodes would accept it. An INVALID packet,
 * such as the FIN of a connection that the kernel has forgotten, would leave without source NAT. `toPorts` is the
 * verdict for connections to published ports, and for the packets of Docker's containers.
 */
function forwardRules(
  { subnet, vxlanPort, published, hasTransit, hasContainers }: EgressRules,
  toPorts: Action,
): FirewallRule[] {
  // The table `inet ovl-ingress` has dropped all untranslated packets of the transit interfaces.
  const ofTransit = (match: Match) => [
    rule([match], jump(USER_CHAIN)),
    rule([match, ctState("DNAT")], toPorts, "port of a service"),
  ]
  return [
    rule([FROM_BRIDGE, dport("udp", vxlanPort)], DROP, "no VXLAN from workloads"),
    rule([not(saddr(subnet)), FROM_BRIDGE], DROP, "no spoofed source address"),
    rule([FROM_BRIDGE, ctState("INVALID")], DROP, "untracked, without source NAT"),
    ...(hasTransit ? [FROM_TRANSIT, TO_TRANSIT].flatMap(ofTransit) : []),
    judged([TO_BRIDGE, not(IS_OPEN)]),
    rule([FROM_BRIDGE], jump(USER_CHAIN)),
    rule([TO_BRIDGE], jump(USER_CHAIN)),
    ...(published.length === 0 ? [] : [rule([TO_BRIDGE, ctState("DNAT")], toPorts, "published")]),
    rule([FROM_BRIDGE, TO_BRIDGE], DROP, "workloads are isolated"),
    ...(hasContainers ? [rule(REPLY_TO_CONTAINER, toPorts, "replies to containers")] : []),
    rule([TO_BRIDGE, IS_OPEN], ACCEPT, "replies"),
    rule([TO_BRIDGE], DROP, "no new connections from outside"),
    ...(hasContainers ? [rule(FROM_CONTAINER, toPorts, "containers with one interface")] : []),
    rule([FROM_BRIDGE], ACCEPT, "to the outside"),
  ]
}

export function hook(chain: string, target: string, at: Hook["at"], matches: readonly Match[] = []): Hook {
  return { chain, target, rule: rule(matches, jump(target), "overlay networks"), at }
}
