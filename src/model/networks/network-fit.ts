/** Checks whether the nodes can carry a network. */
import { OvlError } from "../../base/errors.ts"
import { formatSubnet, parseSubnet, subnetsOverlap } from "../addresses/ip.ts"
import { EGRESS_IPV6_POOL, hasFamily } from "../addresses/network-subnets.ts"
import type { NetworkRecord, NetworkSpec } from "./network.ts"
import type { NodeRecord } from "../nodes/node.ts"
import { IPV6_MTU_MIN_BYTES, narrowestNode, overlayMtu, vxlanOverhead } from "../views.ts"

/**
 * Checks that every node can carry the MTU. Errors: `mtu_too_large` (invalid), which names the node with the smallest
 * underlay MTU.
 */
export function checkMtuFits(mtu: number | undefined, nodes: Iterable<NodeRecord>, secure: boolean): void {
  const narrowest = narrowestNode(nodes)
  if (mtu === undefined || !narrowest || mtu <= overlayMtu(narrowest, secure)) return
  const { name, underlayMtu } = narrowest
  const headers = secure ? "VXLAN and WireGuard" : "VXLAN"
  const why = `node ${name} reaches other hosts with an MTU of ${underlayMtu}, less ${vxlanOverhead(narrowest, secure)} for ${headers}`
  throw new OvlError("mtu_too_large", `MTU ${mtu}: ${why}`, {
    hint: `the largest that every node can carry is ${overlayMtu(narrowest, secure)}`,
  })
}

/**
 * Checks that a network with an IPv6 subnet can have workloads on at least one node. If only some nodes are too narrow,
 * `tooNarrowForIpv6` warns. Errors: `network_too_narrow` (invalid).
 */
export function checkIpv6Fits(
  { mtu, secure = false }: Pick<NetworkSpec, "mtu" | "secure">,
  subnets: readonly { subnet: string }[],
  nodes: Iterable<NodeRecord>,
): void {
  const members = [...nodes].filter(({ state }) => state === "member")
  const [widest] = members.sort((a, b) => overlayMtu(b) - overlayMtu(a))
  if (!widest || !hasFamily(subnets, 6)) return
  const carried = mtu || overlayMtu(widest, secure)
  if (carried >= IPV6_MTU_MIN_BYTES) return
  const needed = IPV6_MTU_MIN_BYTES + vxlanOverhead(widest, secure)
  const message = `IPv6 needs an MTU of ${IPV6_MTU_MIN_BYTES}, and the network would have at most ${carried}`
  throw new OvlError("network_too_narrow", message, {
    hint: `leave out IPv6, or ${mtu ? "the fixed MTU" : `raise the MTU of the hosts' network to ${needed}`}`,
  })
}

/**
 * Checks that a network's subnets do not overlap an egress bridge's, since both meet inside a workload. Any other
 * subnet is allowed, even the underlay's, because an overlay has a namespace of its own. Errors: `subnet_overlap`
 * (conflict).
 */
export function checkEgressClash(
  spec: Pick<NetworkSpec, "internal">,
  subnets: NetworkRecord["subnets"],
  nodes: Iterable<Pick<NodeRecord, "name" | "state" | "egressSubnet">>,
): void {
  if (spec.internal) return
  const inPool = subnets.find(({ subnet }) => subnetsOverlap(parseSubnet(subnet), EGRESS_IPV6_POOL))
  if (inPool) throw egressClash(inPool.subnet, `${formatSubnet(EGRESS_IPV6_POOL)} is reserved for egress bridges`)
  for (const node of nodes) {
    if (node.state !== "member" || !node.egressSubnet) continue
    const bridge = parseSubnet(node.egressSubnet)
    const clash = subnets.find(({ subnet }) => subnetsOverlap(parseSubnet(subnet), bridge))
    if (clash) throw egressClash(clash.subnet, `overlaps the egress bridge ${node.egressSubnet} of node ${node.name}`)
  }
}

function egressClash(subnet: string, why: string): OvlError {
  return new OvlError("subnet_overlap", `subnet ${subnet}: ${why}`, {
    hint: "choose another subnet, or make the network --internal",
  })
}
