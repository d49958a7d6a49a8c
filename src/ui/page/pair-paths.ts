/** The paths from a host to the other hosts of a network, from the reports of either end. */
import type { NetworkView } from "../../model/networks/network.ts"
import type { NodeView, PathView } from "../../model/nodes/node.ts"
import { pairText } from "../../model/tunnel/usage.ts"
import type { HostActivity } from "./activity.ts"
import { tunnelsOf } from "./map-model.ts"

export type ShownPath = Omit<PathView, "endpoint">
type Reports = ReadonlyMap<string, Pick<HostActivity, "paths">>

const SEVERITY: Record<PathView["kind"], number> = { vxlan: 0, wireguard: 1, relay: 2, tls: 3, connecting: 4, none: 5 }

/** Returns the kind of path that the network uses between hosts of one LAN. */
export function usualKind({ secure }: NetworkView): PathView["kind"] {
  return secure ? "wireguard" : "vxlan"
}

export function pathLabel(path: Pick<PathView, "kind" | "via">): string {
  return path.kind === "none" ? "no path" : pairText(path)
}

/** Returns one word for all paths of a host on a network: their common kind, or `mixed`. */
export function wireLabel(network: NetworkView, paths: readonly ShownPath[]): string {
  const kind = paths[0]?.kind ?? usualKind(network)
  return paths.every((path) => path.kind === kind) ? pathLabel({ kind, via: null }) : "mixed"
}

/**
 * Returns the host's paths on a network, the worst first. Failed hosts, and paths that neither end has reported, are
 * left out.
 */
export function pathsOf(host: string, network: NetworkView, nodes: readonly NodeView[], reports: Reports): ShownPath[] {
  const self = nodes.find(({ name }) => name === host)
  if (self?.state !== "alive") return []
  const reported = (from: string, to: string) =>
    reports.get(from)?.paths?.find(({ node, secure }) => node === to && secure === Boolean(network.secure))
  const paths = tunnelsOf(host, nodes, [network]).flatMap(({ node: peer }): ShownPath[] => {
    if (peer.state !== "alive") return []
    const path = reported(host, peer.name) ?? reported(peer.name, host)
    if (path) return [{ ...path, node: peer.name }]
    // Neither node has reported the path. A node behind NAT always uses the tunnel, on a path that is unknown here.
    return self.nat || peer.nat ? [{ node: peer.name, kind: "wireguard", via: null, why: null }] : []
  })
  return paths.sort((a, b) => SEVERITY[b.kind] - SEVERITY[a.kind])
}
