/**
 * Builds the chains of `inet ovl-keep` that stand in for OVL-INPUT, OVL-FORWARD and the filter of egress after a flush.
 * Plain copies would override the administrator's ACCEPT, which holds only within its own table. So one chain marks the
 * packets to drop, the table `inet ovl-unmark` clears the mark unless a flush has removed that table, and a last chain
 * drops the packets that are still marked. This file does no I/O.
 */
import { familyOf, ipBytes } from "../../model/addresses/ip.ts"
import { EGRESS_BRIDGE_NAME } from "../../model/kernel/dataplane.ts"
import type { FirewallState } from "../../model/kernel/firewall.ts"
import { SECURE_VXLAN_PORT, TUNNEL_DEVICE } from "../../model/tunnel/addresses.ts"
import { type Contents, setOf } from "../tables/contents.ts"
import type { Chain, Table } from "../tables/table.ts"
import { LAST_PRIORITY } from "./forwarding-records.ts"
import { ADDRESS_FIELDS, ctState, daddr, dport, iif, memberOf, metaMark, network, not, oif, saddr } from "./matches.ts"
import { ACCEPT, DROP, type FirewallRule, type Match, rule, setMark } from "./rule.ts"
import { NEIGHBOUR_DISCOVERY } from "./rules.ts"
import { vniMatches } from "./vxlan-filter.ts"

/** The mark is "ovlk" in ASCII. The three priorities are adjacent, so that no other program's chain sees it. */
const MARK = 0x6f766c6b
const PRIORITY = { mark: LAST_PRIORITY - 3, unmark: LAST_PRIORITY - 2, drop: LAST_PRIORITY - 1 }
const HOOKS = ["input", "forward"] as const
const FROM_BRIDGE = iif(EGRESS_BRIDGE_NAME)
const IS_OPEN = ctState("RELATED", "ESTABLISHED")

export const NODE_SETS = { nodes4: ["ipv4_addr"], nodes6: ["ipv6_addr"] } as const

/** This table is not a part of `inet ovl`, because a packet may miss a table while that table is replaced. */
export const UNMARK_TABLE: Table = {
  family: "inet",
  name: "ovl-unmark",
  chains: HOOKS.map((hook) => chain("unmark", hook, [rule([metaMark(MARK)], setMark(0))])),
}

/** `closedBridges` have workloads with closed egress. Until the repair, no workload of these bridges opens a connection. */
export function fallbackChains(state: FirewallState, closedBridges: readonly string[]): Chain[] {
  const closed = (match: Match) => closedBridges.map((bridge) => refuse([iif(bridge), match], "closed egress"))
  const rules = {
    // Neighbour discovery with the host is untracked, and must pass.
    input: [...closed(ctState("NEW")), ...tunnelRules(state), ...vxlanRules(state), ...workloadRules(state)],
    forward: [...closed(not(IS_OPEN)), ...forwardRules(state)],
  }
  return HOOKS.filter((hook) => rules[hook].length > 0).flatMap((hook) => [
    chain("mark", hook, rules[hook]),
    chain("drop", hook, [rule([metaMark(MARK)], DROP)]),
  ])
}

/** Returns the elements of `NODE_SETS`. */
export function nodeElements({ vxlan }: FirewallState): Contents {
  const contents: Contents = { chains: new Map(), elements: new Map() }
  for (const node of vxlan?.members ?? []) setOf(contents, `nodes${familyOf(node)}`).set(ipBytes(node).toHex(), "")
  return contents
}

function chain(step: keyof typeof PRIORITY, hook: Chain["hook"], rules: FirewallRule[]): Chain {
  return { name: `${step}-${hook}`, hook, priority: PRIORITY[step], rules }
}

/** Marks packets for the drop. A packet that already has a mark passes, because its mark could not be restored. */
function refuse(matches: Match[], comment: string): FirewallRule {
  return rule([...matches, metaMark(0)], setMark(MARK), comment)
}

function tunnelRules({ tunnel }: FirewallState): FirewallRule[] {
  if (!tunnel) return []
  return [
    rule([iif({ prefix: TUNNEL_DEVICE })], ACCEPT),
    refuse([dport("udp", SECURE_VXLAN_PORT), not(iif("lo"))], "secure VXLAN only from the tunnel"),
  ]
}

function vxlanRules({ vxlan }: FirewallState): FirewallRule[] {
  if (!vxlan) return []
  const port = dport("udp", vxlan.port)
  const fromNodes = ([4, 6] as const).map((family) =>
    rule([port, network(family), memberOf(`nodes${family}`, ADDRESS_FIELDS.saddr[family]), not(FROM_BRIDGE)], ACCEPT),
  )
  // As in OVL-INPUT, IPv6 is filtered only if a node uses it. In nf_tables, a match of VNIs suits both families.
  const families = vxlan.members.some((node) => familyOf(node) === 6) ? [] : [network(4)]
  const conditions = vxlan.vnis === null ? [[]] : vniMatches(vxlan.vnis, 4).map((match) => [match])
  return [...fromNodes, ...conditions.map((vnis) => refuse([port, ...families, ...vnis], "VXLAN only from members"))]
}

function workloadRules({ egress, routerInputs = [] }: FirewallState): FirewallRule[] {
  if (!egress) return []
  return [
    rule([not(FROM_BRIDGE)], ACCEPT),
    rule([IS_OPEN], ACCEPT),
    ...NEIGHBOUR_DISCOVERY,
    ...routerInputs.map(({ from, to }) => rule([saddr(from), daddr(to)], ACCEPT)),
    refuse([], "this host is closed to workloads"),
  ]
}

function forwardRules({ egress }: FirewallState): FirewallRule[] {
  if (!egress) return []
  return [
    refuse([FROM_BRIDGE, dport("udp", egress.vxlanPort)], "no VXLAN from workloads"),
    rule([IS_OPEN], ACCEPT),
    rule([ctState("DNAT")], ACCEPT),
    refuse([oif(EGRESS_BRIDGE_NAME)], "no new connections from outside"),
  ]
}
