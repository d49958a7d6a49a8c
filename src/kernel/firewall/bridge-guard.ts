/**
 * Builds the chains of `inet ovl` that keep the host and its workloads closed after `iptables -F`. Plain copies of
 * OVL-INPUT and OVL-FORWARD would override an ACCEPT in OVL-USER. So these two chains set a bit in the mark of the new
 * connections that they judge, and a connection without that bit is dropped after iptables. This file does no I/O.
 */
import type { FirewallState } from "../../model/kernel/firewall.ts"
import type { Chain } from "../tables/table.ts"
import {
  ctState,
  daddr,
  dport,
  ETHER_SOURCE,
  FROM_BRIDGE,
  IS_OPEN,
  markBit,
  not,
  payload,
  saddr,
  TO_BRIDGE,
} from "./matches.ts"
import { ACCEPT, type Action, DROP, type FirewallRule, rule, setConnectionMark, setMarkBits } from "./rule.ts"
import { containerRange, JUDGED_BIT, NEIGHBOUR_DISCOVERY, CONTAINER_BIT } from "./rules.ts"
import { IP_PRIORITY } from "../../netlink/nft-changes.ts"
import { GATEWAY_EGRESS_MAC_PREFIX } from "../../model/kernel/gateway-nat.ts"
import { macBytes } from "../../packets/fields.ts"

const IS_JUDGED = rule([markBit(JUDGED_BIT)], ACCEPT)

/** Anti-spoofing binds each port of the bridge to its MAC. */
const HAS_CONTAINER_MAC = payload("link", ETHER_SOURCE.offset, macBytes(GATEWAY_EGRESS_MAC_PREFIX))
const MARK_CONTAINERS = [
  rule([FROM_BRIDGE], setMarkBits(0, CONTAINER_BIT)),
  rule([FROM_BRIDGE, HAS_CONTAINER_MAC], setMarkBits(CONTAINER_BIT, CONTAINER_BIT)),
  rule([FROM_BRIDGE, HAS_CONTAINER_MAC], setConnectionMark(CONTAINER_BIT, CONTAINER_BIT)),
]

type GuardedState = Pick<FirewallState, "egress" | "routerInputs" | "hasIpv6OnlyPorts">

type Egress = NonNullable<FirewallState["egress"]>

/**
 * Returns the chains. The rules that depend on more than the bridge are in `bridgeGuardContents`, and the caller runs
 * `markResetRules` before the chain INPUT of iptables.
 */
export function bridgeGuardChains(egress: Egress): Chain[] {
  const { filter } = IP_PRIORITY
  const [noVxlan, ...toWorkloads] = forwardGuardRules(egress.vxlanPort, DROP)
  return [
    { name: "after-input", hook: "input", priority: filter + 1, rules: [] },
    { name: "before-forward", hook: "forward", priority: filter - 1, rules: markResetRules(egress, TO_BRIDGE) },
    { name: "after-forward", hook: "forward", priority: filter + 1, rules: [noVxlan!, IS_JUDGED, ...toWorkloads] },
  ]
}

/** Returns the rules that reset ovl's bits of the mark before iptables, since another program may have set them. */
export function markResetRules({ hasContainers }: Egress, device = FROM_BRIDGE): FirewallRule[] {
  return [rule([device, not(IS_OPEN)], setMarkBits(0, JUDGED_BIT)), ...(hasContainers ? MARK_CONTAINERS : [])]
}

export function bridgeGuardContents(state: GuardedState): [string, FirewallRule[]][] {
  if (!state.egress) return []
  return [["after-input", [rule([not(FROM_BRIDGE)], ACCEPT), IS_JUDGED, ...inputGuardRules(state, DROP)]]]
}

/** Returns what OVL-INPUT decides on packets from the egress bridge while OVL-USER is empty. */
export function inputGuardRules(state: GuardedState, refusal: Action): FirewallRule[] {
  const containers = containerRange(state)
  return [
    rule([IS_OPEN], ACCEPT),
    ...NEIGHBOUR_DISCOVERY,
    ...(state.routerInputs ?? []).map(({ from, to }) => rule([saddr(from), daddr(to)], ACCEPT)),
    ...(containers ? [rule([saddr(containers)], ACCEPT)] : []),
    ...(state.egress?.hasContainers ? [rule([HAS_CONTAINER_MAC], ACCEPT)] : []),
    rule([], refusal, "this host is closed to workloads"),
  ]
}

/** Returns what OVL-FORWARD decides while OVL-USER is empty. */
export function forwardGuardRules(vxlanPort: number, refusal: Action): FirewallRule[] {
  return [
    rule([FROM_BRIDGE, dport("udp", vxlanPort)], refusal, "no VXLAN from workloads"),
    rule([IS_OPEN], ACCEPT),
    rule([ctState("DNAT")], ACCEPT),
    rule([TO_BRIDGE], refusal, "no new connections from outside"),
  ]
}
