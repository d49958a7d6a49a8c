/**
 * The host's iptables rules as text: ovl's chains with their rules, and the jumps to them from other chains. All chains
 * are named OVL-*. OVL-USER belongs to the administrator: it is created and never written to. Pure.
 */
import { assert } from "../../base/assert.ts"
import type { Family } from "../../model/addresses/ip.ts"
import {
  EGRESS_BRIDGE_NAME,
  type EgressSource,
  type FirewallState,
  portsOfFamily,
  type PublishedPort,
  type ReplyTable,
} from "../../model/dataplane.ts"
import { REPLY_MARK_MASK, replyMarks } from "./reply-marks.ts"
import { memberChains } from "./member-chains.ts"
import { vniMatches } from "./vni-match.ts"
import { HELLO_PORT, TUNNEL_DEVICE, TUNNEL_PORT } from "../../model/tunnel/addresses.ts"

export const TABLES = ["raw", "mangle", "filter", "nat"] as const
export type TableName = (typeof TABLES)[number]

export const CHAIN_PREFIX = "OVL-"
export const USER_CHAIN = "OVL-USER"
export const SOURCE_NAT_CHAIN = "OVL-POSTROUTING"
/** Docker's chain for the rules of others. Its own rules, which drop packets of other bridges, come later. */
export const DOCKER_USER_CHAIN = "DOCKER-USER"

/** A jump to a chain of ovl from another one. */
export interface Hook {
  chain: string
  target: string
  /** Without `-A <chain>`. */
  rule: string
  /** Where to add it. Others may insert rules before a `first` one later; a `last` one must stay the last rule. */
  at: "first" | "last"
}

export interface WantedTable {
  /** Rules by chain, without `-A <chain>`. */
  chains: ReadonlyMap<string, readonly string[]>
  hooks: readonly Hook[]
  /** OVL-USER must exist, with any rules. */
  userChain: boolean
}

const EMPTY_TABLE: WantedTable = { chains: new Map(), hooks: [], userChain: false }

/** The rules of one family. IPv6 rules exist only if a VTEP or the egress bridge has an IPv6 address. */
export function wantedTables(
  state: FirewallState,
  family: Family,
  hasDockerUser: boolean,
): Record<TableName, WantedTable> {
  const members = state.vxlan?.members.filter((member) => member.includes(":") === (family === 6)) ?? []
  const vxlan = state.vxlan !== null && (family === 4 || members.length > 0) ? { ...state.vxlan, members } : null
  const egress = egressOf(state.egress, family)
  const hasTunnel = state.tunnel === true && family === 4
  if (vxlan === null && egress === null && !hasTunnel)
    return { raw: EMPTY_TABLE, mangle: EMPTY_TABLE, filter: EMPTY_TABLE, nat: EMPTY_TABLE }
  const filter = filterTable(vxlan, egress, family, hasDockerUser)
  return {
    raw: rawTable(egress),
    mangle: mangleTable(egress),
    filter: hasTunnel ? withTunnel(filter) : filter,
    nat: natTable(egress, state.tunnel === true),
  }
}

type Vxlan = NonNullable<FirewallState["vxlan"]>

/** The egress part of one family. */
interface EgressRules {
  family: Family
  subnet: string
  sources: readonly EgressSource[]
  /** Conditions of forwarded packets that are dropped unless an earlier rule accepts them. */
  guards: readonly string[]
  /** Devices whose packets are exempt from `guards`, in both directions. */
  unguarded: readonly string[]
  vxlanPort: number
  published: readonly PublishedPort[]
  replies: readonly ReplyTable[]
}

function egressOf(state: FirewallState["egress"], family: Family): EgressRules | null {
  if (state === null) return null
  const { vxlanPort, ipv6 } = state
  const published = portsOfFamily(state.published, family)
  if (family === 4) {
    const guards = state.guarded.map((device) => `-i ${device}`)
    const { subnet, sources = [], replies = [] } = state
    return { family, subnet, sources, guards, unguarded: [], vxlanPort, published, replies }
  }
  if (!ipv6) return null
  // IPv6 forwarding has one switch for all devices. Bridged packets did not need it before, and still must pass.
  const routed = ipv6.bridgesFiltered ? " -m physdev ! --physdev-is-bridged" : ""
  const guards = ipv6.guarded ? [`! -i ${EGRESS_BRIDGE_NAME}${routed}`] : []
  const { subnet, unguarded = [] } = ipv6
  return { family, subnet, sources: [], guards, unguarded, vxlanPort, published, replies: [] }
}

/**
 * Protects services on 127.0.0.1. While a port is published there, route_localnet makes the kernel accept such addresses
 * from the bridge. It never accepts ::1 from outside (ip6_rcv_core in net/ipv6/ip6_input.c).
 */
function rawTable(egress: EgressRules | null): WantedTable {
  if (egress === null || egress.family === 6) return EMPTY_TABLE
  const rule = `-d 127.0.0.0/8 ! -i lo ${comment("127.0.0.1 only from this host")} -j DROP`
  return {
    chains: new Map([["OVL-PREROUTING", [rule]]]),
    hooks: [jump("PREROUTING", "OVL-PREROUTING", "first")],
    userChain: false,
  }
}

/** Marks connections by the uplink that they came in by, and their replies (`reply-routes.ts`). */
function mangleTable(egress: EgressRules | null): WantedTable {
  if (egress === null || egress.replies.length === 0) return EMPTY_TABLE
  const mask = `0x${REPLY_MARK_MASK.toString(16)}`
  const marks = replyMarks(egress.replies).map(
    ({ address, mark }) =>
      `-d ${address}/32 ! -i ${EGRESS_BRIDGE_NAME} -m conntrack --ctstate NEW ${comment("connections by this uplink")} -j CONNMARK --set-xmark 0x${mark.toString(16)}/${mask}`,
  )
  const restore = `-i ${EGRESS_BRIDGE_NAME} -m connmark ! --mark 0x0/${mask} ${comment("replies by the same uplink")} -j CONNMARK --restore-mark --nfmask ${mask} --ctmask ${mask}`
  return {
    chains: new Map([["OVL-REPLIES", [...marks, restore]]]),
    hooks: [jump("PREROUTING", "OVL-REPLIES", "first")],
    userChain: false,
  }
}

const REDIRECT: Record<Family, string> = {
  4: "-p icmp -m icmp --icmp-type 5",
  6: "-p ipv6-icmp -m icmp6 --icmpv6-type 137",
}

function filterTable(
  vxlan: Vxlan | null,
  egress: EgressRules | null,
  family: Family,
  hasDockerUser: boolean,
): WantedTable {
  const chains = new Map<string, readonly string[]>()
  chains.set("OVL-INPUT", inputRules(vxlan, egress, family))
  if (vxlan) for (const [name, rules] of memberChains(vxlan.members, family)) chains.set(name, rules)
  const hooks: Hook[] = [jump("INPUT", "OVL-INPUT", "first")]
  if (egress) {
    chains.set("OVL-FORWARD", forwardRules(egress))
    hooks.push(jump("FORWARD", "OVL-FORWARD", "first"))
    if (egress.published.length > 0) {
      chains.set("OVL-OUTPUT", [
        `-o ${EGRESS_BRIDGE_NAME} ${REDIRECT[family]} ${comment("no ICMP redirects to workloads")} -j DROP`,
      ])
      hooks.push(jump("OUTPUT", "OVL-OUTPUT", "first"))
    }
    if (hasDockerUser) hooks.push(jump(DOCKER_USER_CHAIN, "OVL-FORWARD", "first"))
    if (egress.guards.length > 0) {
      chains.set("OVL-GUARD", guardRules(egress))
      hooks.push(jump("FORWARD", "OVL-GUARD", "last"))
    }
  }
  return { chains, hooks, userChain: egress !== null }
}

/** Other programs may accept their packets in a table of their own, or rely on the policy; a DROP here would override both. */
function guardRules({ guards, unguarded }: EgressRules): string[] {
  const exempt = unguarded.flatMap((device) => [`-i ${device}`, `-o ${device}`])
  return [
    ...exempt.map((condition) => `${condition} ${comment("device of another program")} -j RETURN`),
    ...guards.map((condition) => `${condition} ${comment("forwarding for workloads only")} -j DROP`),
  ]
}

/** WireGuard has authenticated what leaves its devices, so it passes the member list and a policy of DROP. */
function withTunnel({ chains, hooks, userChain }: WantedTable): WantedTable {
  const devices = `${TUNNEL_DEVICE}+`
  const input = [`-i ${devices} ${comment("from the tunnel")} -j ACCEPT`, ...(chains.get("OVL-INPUT") ?? [])]
  const relay = [`-i ${devices} -o ${devices} ${comment("relay between nodes behind NAT")} -j ACCEPT`]
  return {
    chains: new Map([...chains, ["OVL-INPUT", input], ["OVL-RELAY", relay]]),
    hooks: [...hooks, jump("FORWARD", "OVL-RELAY", "first")],
    userChain,
  }
}

function natTable(egress: EgressRules | null, hasTunnel: boolean): WantedTable {
  if (egress === null) return EMPTY_TABLE
  // Matches workload addresses only, so never the overlay's outer packets.
  const out = `-s ${egress.subnet} ! -o ${EGRESS_BRIDGE_NAME} ${comment("source NAT")} -j MASQUERADE`
  const sources = egress.sources.map(({ device, dst, address }) => {
    const to = dst === null ? "" : `-d ${dst} `
    return `-s ${egress.subnet} ${to}-o ${device} ${comment("source NAT to the address of this host")} -j SNAT --to-source ${address}`
  })
  const hooks = [jump("POSTROUTING", SOURCE_NAT_CHAIN, "first")]
  const chains = new Map([[SOURCE_NAT_CHAIN, [...sources, out, ...returnRules(egress)]]])
  if (egress.published.length > 0) {
    const reserved = `-p udp -m udp --dport ${TUNNEL_PORT}:${HELLO_PORT} ${comment("ports of the tunnel")} -j RETURN`
    chains.set("OVL-PORTS", [...(hasTunnel ? [reserved] : []), ...egress.published.map(publishRule)])
    // The kernel would drop replies to ::1.
    const local = egress.family === 6 ? "! -d ::1/128 " : ""
    for (const chain of ["PREROUTING", "OUTPUT"])
      hooks.push(jump(chain, "OVL-PORTS", "first", `${local}-m addrtype --dst-type LOCAL `))
  }
  return { chains, hooks, userChain: false }
}

/**
 * Workloads see the client's address of connections to published ports, except for clients that their reply would not
 * reach through the bridge: these get the bridge's address.
 */
function returnRules(egress: EgressRules): string[] {
  if (egress.published.length === 0) return []
  const to = `-o ${EGRESS_BRIDGE_NAME}`
  return [
    ...(egress.family === 4
      ? [`-s 127.0.0.0/8 ${to} ${comment("from this host to a published port")} -j MASQUERADE`]
      : []),
    `-s ${egress.subnet} ${to} -m conntrack --ctstate DNAT ${comment("from a workload to a published port")} -j MASQUERADE`,
  ]
}

function publishRule({ protocol, address, hostPort, port, count, to }: PublishedPort): string {
  const where = address === null ? "" : `-d ${address}/${address.includes(":") ? 128 : 32} `
  const host = to.includes(":") ? `[${to}]` : to
  const [hostLast, last] = [hostPort + count - 1, port + count - 1]
  const hostPorts = count === 1 ? String(hostPort) : `${hostPort}:${hostLast}`
  const destination = count === 1 ? `${host}:${port}` : port === hostPort ? to : `${host}:${port}-${last}/${hostPort}`
  return `${where}-p ${protocol} -m ${protocol} --dport ${hostPorts} ${comment("published")} -j DNAT --to-destination ${destination}`
}

/** Neighbour solicitation and advertisement (RFC 4861). The anti-spoof rules check their addresses. */
const NEIGHBOUR_DISCOVERY = [135, 136]

function neighbourRule(from: string, type: number): string {
  return `${from} -p ipv6-icmp -m icmp6 --icmpv6-type ${type} ${comment("neighbour discovery of the gateway")} -j ACCEPT`
}

function inputRules(vxlan: Vxlan | null, egress: EgressRules | null, family: Family): string[] {
  const from = `-i ${EGRESS_BRIDGE_NAME}`
  const rules: string[] = []
  // Before the member list, since a workload can use a member's address as source.
  if (egress) rules.push(`${from} ${udpTo(egress.vxlanPort)} ${comment("no VXLAN from workloads")} -j DROP`)
  if (vxlan) {
    const toMembers = `${comment("VXLAN only from members")} -j OVL-VXLAN`
    if (vxlan.vnis === null) rules.push(`${udpTo(vxlan.port)} ${toMembers}`)
    else for (const match of vniMatches(vxlan.vnis, family)) rules.push(`${udpTo(vxlan.port)} ${match} ${toMembers}`)
  }
  if (!egress) return rules
  return [
    ...rules,
    ...(egress.family === 6 ? NEIGHBOUR_DISCOVERY.map((type) => neighbourRule(from, type)) : []),
    `! -s ${egress.subnet} ${from} ${comment("no spoofed source address")} -j DROP`,
    `${from} -m conntrack --ctstate RELATED,ESTABLISHED ${comment("replies to this host")} -j RETURN`,
    `${from} ${comment("rules of the administrator")} -j ${USER_CHAIN}`,
    `${from} ${comment("this host is closed to workloads")} -j DROP`,
  ]
}

/**
 * The first rules precede OVL-USER, so that an ACCEPT there does not bypass them. A workload's VXLAN packet would leave
 * with this node's address, and other nodes would accept it. An INVALID packet, such as the FIN of a connection that the
 * kernel has forgotten, would leave without source NAT.
 */
function forwardRules(egress: EgressRules): string[] {
  const from = `-i ${EGRESS_BRIDGE_NAME}`
  const to = `-o ${EGRESS_BRIDGE_NAME}`
  return [
    `${from} ${udpTo(egress.vxlanPort)} ${comment("no VXLAN from workloads")} -j DROP`,
    `! -s ${egress.subnet} ${from} ${comment("no spoofed source address")} -j DROP`,
    `${from} -m conntrack --ctstate INVALID ${comment("untracked, without source NAT")} -j DROP`,
    `${from} -j ${USER_CHAIN}`,
    `${to} -j ${USER_CHAIN}`,
    ...(egress.published.length === 0 ? [] : [`${to} -m conntrack --ctstate DNAT ${comment("published")} -j ACCEPT`]),
    `${from} ${to} ${comment("workloads are isolated")} -j DROP`,
    `${to} -m conntrack --ctstate RELATED,ESTABLISHED ${comment("replies")} -j ACCEPT`,
    `${to} ${comment("no new connections from outside")} -j DROP`,
    `${from} ${comment("to the outside")} -j ACCEPT`,
  ]
}

function udpTo(port: number): string {
  return `-p udp -m udp --dport ${port}`
}

function jump(chain: string, target: string, at: "first" | "last", condition = ""): Hook {
  return { chain, target, rule: `${condition}-m comment --comment "ovl: overlay networks" -j ${target}`, at }
}

/** A comment with ovl's prefix, in `iptables-restore` form. */
function comment(text: string): string {
  assert(!/['"\\]/.test(text), `a quote in the comment ${text}`)
  return `-m comment --comment "ovl: ${text}"`
}
