/**
 * Which frames use the tunnel: all of a secure network, and all from and to a node behind NAT. Also how a node behind
 * NAT is recognised, and a path as text.
 */
import { VXLAN_PORT } from "../../base/limits.ts"
import type { Catalog } from "../catalog.ts"
import type { NetworkRecord } from "../network.ts"
import type { NodeRecord } from "../node.ts"
import { SECURE_VXLAN_PORT } from "./addresses.ts"
import { parseIpv4 } from "../addresses/ipv4.ts"
import type { TunnelPeerView } from "./schemas.ts"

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

/** A host with more addresses than this does not send them with its join, and is taken to have no NAT. */
export const LOCAL_ADDRESSES_MAX = 64

/**
 * Whether a connection came through NAT. `source` is the address that the server sees, `local` those of the host that
 * called. A loopback source is a proxy on the server, and IPv6 is not translated.
 */
export function isTranslated(source: string | null, local: readonly string[]): boolean {
  const address = source?.replace(/^::ffff:/i, "") ?? ""
  return parseIpv4(address) !== null && !address.startsWith("127.") && !local.includes(address)
}

/** `direct to 192.168.1.52:4794`, `relay through swarm-01`, `down`. */
export function pathText({ path, relay, endpoint }: Partial<TunnelPeerView>): string {
  if (path === "relay" && relay) return `relay through ${relay}`
  return path === "direct" && endpoint ? `direct to ${endpoint}` : (path ?? "")
}
