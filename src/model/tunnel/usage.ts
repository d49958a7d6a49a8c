/** Small facts about the tunnel: its VXLAN port, how a node behind NAT is recognised, and a path as text. */
import { VXLAN_PORT } from "../../base/limits.ts"
import type { NetworkRecord } from "../networks/network.ts"
import type { PathView } from "../nodes/node.ts"
import { SECURE_VXLAN_PORT } from "./addresses.ts"
import type { TunnelPeerView } from "./schemas.ts"
import type { ClusterState } from "../cluster-state.ts"
import { clusterUsesTunnel } from "./paths.ts"
import { parseIpv4 } from "../addresses/ip.ts"

/** Whether the node has a tunnel or needs one. Before a network becomes secure, its nodes have a tunnel that nothing needs yet. */
export function nodeUsesTunnel(clusterState: ClusterState, nodeId: string): boolean {
  return clusterState.nodes.get(nodeId)?.tunnel != null || clusterUsesTunnel(clusterState)
}

export function vxlanPortOf({ secure }: Pick<NetworkRecord, "secure">): number {
  return secure ? SECURE_VXLAN_PORT : VXLAN_PORT
}

/** A host with more addresses than this does not send them with its join, and is taken to have no NAT. */
export const LOCAL_ADDRESSES_MAX = 64

/**
 * Whether a connection came through NAT. `source` is the address that the server sees, and `local` the addresses of the
 * calling host. A loopback source is a proxy on the server, and IPv6 is not translated.
 */
export function isTranslated(source: string | null, local: readonly string[]): boolean {
  const address = source?.replace(/^::ffff:/i, "") ?? ""
  return parseIpv4(address) !== null && !address.startsWith("127.") && !local.includes(address)
}

/** Formats a peer's path: `direct to 192.168.1.52:4794`, `relay through swarm-01`, `TLS through swarm-01`, `down`. */
export function pathText({ path, relay, endpoint, tls }: Partial<TunnelPeerView>): string {
  if (path === "relay" && relay) return `${tls ? "TLS" : "relay"} through ${relay}`
  return path === "direct" && endpoint ? `direct to ${endpoint}` : (path ?? "")
}

/**
 * Formats the path between two nodes: `VXLAN`, `WireGuard`, `relay through swarm-01`, `TLS through swarm-01`, `none`.
 */
export function pairText({ kind, via }: Pick<PathView, "kind" | "via">): string {
  const name = { vxlan: "VXLAN", wireguard: "WireGuard", tls: "TLS" }[kind as string] ?? kind
  return via === null ? name : `${name} through ${via}`
}

/** Formats a path with its reason, as in `relay through swarm-01; no direct path passes both NATs: ...`. */
export function explainedPath(path: Pick<PathView, "kind" | "via" | "why">): string {
  return path.why === null ? pairText(path) : `${pairText(path)}; ${path.why}`
}
