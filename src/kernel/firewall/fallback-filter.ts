import type { FirewallState } from "../../model/kernel/firewall.ts"
import { SECURE_VXLAN_PORT, TUNNEL_DEVICE, TUNNEL_PORT } from "../../model/tunnel/addresses.ts"
import type { Chain, Table } from "../tables/table.ts"
import { LAST_PRIORITY } from "./forwarding-records.ts"
import { ctState, dport, FROM_BRIDGE, iif, IS_OPEN, metaPriority, not } from "./matches.ts"
import { ACCEPT, DROP, type FirewallRule, type Match, rule, setPriority } from "./rule.ts"
import { IS_FOREIGN, vxlanRules } from "./vxlan-filter.ts"
import { forwardGuardRules, inputGuardRules } from "./bridge-guard.ts"

/**
 * The mark is "ovlk" in ASCII. It is in the packet's priority, which matters little, unlike a firewall's mark that could
 * not be restored. The three chains are adjacent, so that no other program's chain sees it.
 */
const MARK = 0x6f766c6b
const REFUSAL = setPriority(MARK)
const PRIORITY = { mark: LAST_PRIORITY - 3, unmark: LAST_PRIORITY - 2, drop: LAST_PRIORITY - 1 }
const HOOKS = ["input", "forward"] as const

/** This table is not a part of `inet ovl`, because a packet may miss a table while that table is replaced. */
export const UNMARK_TABLE: Table = {
  family: "inet",
  name: "ovl-intact",
  chains: HOOKS.map((hook) => chain("unmark", hook, [rule([metaPriority(MARK)], setPriority(0))])),
}

/** `closedBridges` have workloads with closed egress. Until the repair, no workload of these bridges opens a connection. */
export function fallbackChains(state: FirewallState, closedBridges: readonly string[]): Chain[] {
  const closed = (...matches: Match[]) =>
    closedBridges.map((bridge) => refuse([iif(bridge), ...matches], "closed egress"))
  const { vxlan, egress } = state
  const toHost = egress ? [rule([not(FROM_BRIDGE)], ACCEPT), ...inputGuardRules(state, REFUSAL)] : []
  const ofVxlan = vxlan ? vxlanRules(vxlan, REFUSAL, { isUnrefused: [not(metaPriority(MARK))] }) : []
  const rules = {
    // Neighbour discovery with the host is untracked, and must pass. Foreign VXLAN must keep the priority from `inet ovl`.
    input: [...closed(ctState("NEW"), not(IS_FOREIGN)), ...tunnelRules(state), ...ofVxlan, ...toHost],
    forward: [...closed(not(IS_OPEN)), ...(egress ? forwardGuardRules(egress.vxlanPort, REFUSAL) : [])],
  }
  return HOOKS.filter((hook) => rules[hook].length > 0).flatMap((hook) => [
    chain("mark", hook, rules[hook]),
    chain("drop", hook, [rule([metaPriority(MARK)], DROP)]),
  ])
}

function chain(step: keyof typeof PRIORITY, hook: Chain["hook"], rules: FirewallRule[]): Chain {
  return { name: `${step}-${hook}`, hook, priority: PRIORITY[step], rules }
}

function refuse(matches: Match[], comment: string): FirewallRule {
  return rule(matches, REFUSAL, comment)
}

function tunnelRules({ tunnel }: FirewallState): FirewallRule[] {
  if (!tunnel) return []
  return [
    // No later rule refuses WireGuard's own packets, so they leave the chain at once.
    rule([dport("udp", TUNNEL_PORT), not(FROM_BRIDGE)], ACCEPT),
    rule([iif({ prefix: TUNNEL_DEVICE })], ACCEPT),
    refuse([dport("udp", SECURE_VXLAN_PORT), not(iif("lo"))], "secure VXLAN only from the tunnel"),
  ]
}
