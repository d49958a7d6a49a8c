/** Which frames use the tunnel: all of a secure network, and all from and to a node behind NAT. */
import { VXLAN_PORT } from "../../base/limits.ts"
import type { Catalog } from "../catalog.ts"
import type { NetworkRecord } from "../network.ts"
import type { NodeRecord } from "../node.ts"
import { SECURE_VXLAN_PORT } from "./addresses.ts"

type Network = Pick<NetworkRecord, "secure">

/** While this holds, every node that has WireGuard keeps its device up. */
export function clusterUsesTunnel({ networks, nodes }: Pick<Catalog, "networks" | "nodes">): boolean {
  return networks.values().some(({ secure }) => secure) || nodes.values().some(isMemberBehindNat)
}

export function isMemberBehindNat({ state, nat }: NodeRecord): boolean {
  return state === "member" && nat === true
}

export function isTunnelled(network: Network, a: NodeRecord, b: NodeRecord): boolean {
  return network.secure || a.nat === true || b.nat === true
}

/**
 * The address to which `from` sends VXLAN for `to`; with the same node twice, its source address. Null where the frames
 * need the tunnel and `to` has none: the underlay is never a substitute.
 */
export function vtepOf(network: Network, from: NodeRecord, to: NodeRecord): string | null {
  return isTunnelled(network, from, to) ? (to.tunnel?.address ?? null) : to.address
}

export function vxlanPortOf({ secure }: Network): number {
  return secure ? SECURE_VXLAN_PORT : VXLAN_PORT
}

/** A comparison key of the node's fields on which FDB rows and firewall rules depend. */
export function addressingOf({ state, address, nat }: NodeRecord): string {
  return `${state} ${nat ? "nat" : address}`
}
