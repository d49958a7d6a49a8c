/**
 * Builds the filter that accepts the VXLAN of ovl's networks only from the cluster's nodes. It is native, because
 * iptables has no match for VNIs that `nft list ruleset` can print. This file does no I/O.
 */
import { familyOf, ipBytes } from "../../model/addresses/ip.ts"
import { EGRESS_BRIDGE_NAME } from "../../model/kernel/dataplane.ts"
import type { FirewallState } from "../../model/kernel/firewall.ts"
import { TUNNEL_DEVICE } from "../../model/tunnel/addresses.ts"
import { FAMILIES } from "../../packets/fields.ts"
import { type Contents, newContents, setOf } from "../tables/contents.ts"
import { ADDRESS_FIELDS, dport, iif, memberOf, metaPriority, network, not, vniRange } from "./matches.ts"
import { ACCEPT, type Action, DROP, type FirewallRule, type Match, rule, setPriority } from "./rule.ts"

type Vxlan = NonNullable<FirewallState["vxlan"]>

export const NODE_SETS = { nodes4: ["ipv4_addr"], nodes6: ["ipv6_addr"] } as const

/**
 * The packet priority of VXLAN from other senders than nodes. A tun device, a veth or a virtual NIC may deliver several
 * datagrams as one packet, of which the host's rules see only the first VNI. The kernel cuts that packet afterwards, and
 * each frame keeps the priority, by which a network's namespace drops it. A mark would end at that namespace.
 */
const FOREIGN_PRIORITY = 0x4789_0000
export const IS_FOREIGN = metaPriority(FOREIGN_PRIORITY)
export const DROP_FOREIGN = rule([IS_FOREIGN], DROP)

/** Returns the elements of `NODE_SETS`. */
export function nodeElements(vxlan: Vxlan | null | undefined): Contents {
  const contents = newContents()
  for (const node of vxlan?.members ?? []) setOf(contents, `nodes${familyOf(node)}`).set(ipBytes(node).toHex(), "")
  return contents
}

/**
 * Returns the rules for the hook `input`, in a table with `NODE_SETS`. WireGuard has authenticated the packets of the
 * tunnel. A workload can use a node's address as its source. The frames of nodes leave the chain before `afterNodes`.
 * `isUnrefused` is needed if `refusal` sets the packet's priority.
 */
export function vxlanRules(
  { port, vnis, members }: Vxlan,
  refusal: Action,
  { afterNodes = [], isUnrefused = [] }: { afterNodes?: FirewallRule[]; isUnrefused?: Match[] },
): FirewallRule[] {
  const toPort = dport("udp", port)
  const fromNodes = FAMILIES.map((family) => {
    const isNode = memberOf(`nodes${family}`, ADDRESS_FIELDS.saddr[family])
    return rule([toPort, network(family), isNode, not(iif(EGRESS_BRIDGE_NAME))], ACCEPT)
  })
  // Without a node that uses IPv6, no device of ovl listens there.
  const families = members.some((node) => familyOf(node) === 6) ? [] : [network(4)]
  const conditions = rangesOf(vnis).map(([first, last]) => vniRange(first, last))
  return [
    // The underlay itself may be another program's VXLAN.
    rule([IS_FOREIGN], setPriority(0)),
    ...fromNodes,
    ...afterNodes,
    rule([iif({ prefix: TUNNEL_DEVICE })], ACCEPT),
    rule([toPort, ...isUnrefused], setPriority(FOREIGN_PRIORITY)),
    ...conditions.map((ofVnis) => rule([toPort, ...families, ofVnis], refusal)),
  ]
}

function rangesOf(vnis: readonly number[]): [first: number, last: number][] {
  const ranges: [number, number][] = []
  for (const vni of [...new Set(vnis)].sort((a, b) => a - b)) {
    const last = ranges.at(-1)
    if (last !== undefined && last[1] === vni - 1) last[1] = vni
    else ranges.push([vni, vni])
  }
  return ranges
}
