/**
 * Lists in this node's record the peers to which plain VXLAN does not pass, and the paths with a low MTU. Both ends
 * then send through the tunnel, as soon as a probe has passed there, and networks lower their MTU.
 */
import { keepOnly } from "../../base/collections.ts"
import { messageOf } from "../../base/errors.ts"
import { MTU_MIN_BYTES, VXLAN_OVERHEAD_V4_BYTES } from "../../base/limits.ts"
import type { Cluster } from "../../cluster/cluster.ts"
import type { NodeRecord, PathFault } from "../../model/nodes/node.ts"
import { isForwardedTo, isTunnelled, LISTED_PATHS_MAX, requiresTunnel } from "../../model/tunnel/paths.ts"
import { WIREGUARD_OVERHEAD_BYTES, WIREGUARD_PADDING_BYTES } from "../../model/tunnel/addresses.ts"
import type { AgentContext } from "../components.ts"
import type { TunnelManager } from "../tunnel/tunnel-manager.ts"
import type { PathMonitor } from "./path-monitor.ts"
import { worksInTunnel } from "./path-status.ts"
import type { Prober } from "./prober.ts"
import { isAtLeast } from "../../model/versions.ts"

/** How long the tunnel to a peer is kept after its last use, for frames in flight and in case the path flaps. */
export const TUNNEL_KEPT_MS = 10_000
/**
 * How long the faults of the path to a peer stay in this node's record after the last shared network is gone, so that a
 * replaced workload finds its path.
 */
export const UNSHARED_KEPT_MS = 60_000
/** The time between two measurements of a low path MTU in the tunnel. The next constant limits how many run at once. */
const MEASURE_INTERVAL_MS = 30_000
const MEASURES_AT_ONCE_MAX = 16

/** What this node remembers of the path to a peer. The times are monotonic. */
interface PathHistory {
  /** When the nodes last shared a network. */
  sharedAt: number
  /** When the tunnel was last needed because of a fault of plain VXLAN. */
  neededAt: number
  /** The state of the probes that must pass the tunnel before frames move there. Absent while none are needed. */
  trial?: "due" | "running" | "passed"
}

export interface PathListOptions extends Pick<AgentContext, "nodeId" | "clusterState" | "clock" | "log"> {
  cluster: Pick<Cluster, "updateNode">
  monitor: Pick<PathMonitor, "finding" | "shared" | "hasNeverWorked">
  prober: Pick<Prober, "largestInTunnel" | "answers">
  tunnel: Pick<TunnelManager, "hasWireguard" | "fullSize" | "pairs"> | null
  /** If false, no peer is ever listed as needing the tunnel. */
  fallback: boolean
}

export class PathList {
  /** The history of the path to each peer, by node id. */
  #history = new Map<string, PathHistory>()
  readonly #measured = new Map<string, { mtu: number | null; dueAt: number }>()
  #measuring = 0
  #report: Promise<void> | null = null

  constructor(private readonly deps: PathListOptions) {}

  /**
   * Writes the faults of the paths to peers (VXLAN blocked, low MTU) to this node's record if they have changed. Never
   * rejects; the next call repeats a failed write.
   */
  update(): Promise<void> {
    const { clusterState, nodeId, cluster, log } = this.deps
    const self = clusterState.nodes.get(nodeId)
    if (this.#report || self?.state !== "member") return this.#report ?? Promise.resolve()
    const entries = this.#entries(self)
    const paths = entries.length === 0 ? null : Object.fromEntries(entries)
    if (Bun.deepEquals(paths, self.paths ?? null)) return Promise.resolve()
    this.#report = cluster.updateNode({ id: nodeId, facts: { paths } }).then(
      () => {},
      (error) => log.debug("cannot report the paths to other nodes, will retry", { why: messageOf(error) }),
    )
    return this.#report.finally(() => {
      this.#report = null
    })
  }

  /** Probes the tunnels that are to replace plain VXLAN, once they have a session. Call it after each reconcile of the tunnel. */
  tryTunnels(): void {
    const { clusterState, prober, tunnel } = this.deps
    const due = [...this.#history].filter(([, { trial }]) => trial === "due" || trial === "passed")
    const pairs = due.length > 0 ? tunnel?.pairs() : undefined
    for (const [id, history] of due) {
      const peer = clusterState.nodes.get(id)
      if (!peer || !worksInTunnel({ tunnel: pairs?.get(id) ?? null })) continue
      history.trial = "running"
      void prober.answers(peer, "tunnel").then((passes) => {
        if (history.trial === "running") history.trial = passes ? "passed" : "due"
        if (passes) void this.update()
      })
    }
  }

  #entries(self: NodeRecord): [string, PathFault][] {
    const { clusterState, monitor, clock } = this.deps
    const before = this.#history
    const now = clock.monotonic()
    this.#history = new Map()
    const ids = new Set([...Object.keys(self.paths ?? {}), ...monitor.shared().keys()])
    keepOnly(this.#measured, ids)
    const entries = [...ids].flatMap((id): [string, PathFault][] => {
      const peer = clusterState.nodes.get(id)
      if (peer?.state !== "member") return []
      this.#history.set(id, before.get(id) ?? { sharedAt: now, neededAt: now })
      const fault = Object.entries(this.#entry(self, peer, now)).filter(([, value]) => value !== undefined)
      return fault.length > 0 ? [[id, Object.fromEntries(fault)]] : []
    })
    return entries.slice(0, LISTED_PATHS_MAX)
  }

  /**
   * Returns the faults of the path to a peer, for this node's record. A value that is unknown now, as while the peer is
   * down, stays as the record has it.
   */
  #entry(self: NodeRecord, peer: NodeRecord, now: number): PathFault {
    const { clusterState, monitor, tunnel, fallback } = this.deps
    const listed = { ...self.paths?.[peer.id], ...(!fallback && { tunnel: undefined }) }
    const history = this.#history.get(peer.id)!
    const { trial } = history
    history.trial = undefined
    const shared = monitor.shared().get(peer.id)
    if (!shared) {
      const isLasting = listed.tunnel === "used" && (isForwardedTo(self) || isForwardedTo(peer))
      return isLasting || now - history.sharedAt < UNSHARED_KEPT_MS ? listed : {}
    }
    history.sharedAt = now
    const tunnelMtu = this.#tunnelMtu(peer, listed.tunnelMtu, now)
    // A node of 0.6.0 leaves a failing tunnel for plain VXLAN, unless the other end lists VXLAN as blocked.
    if (requiresTunnel(clusterState, self, peer) && !isAtLeast(peer.version, "0.7.0"))
      return { tunnel: "used", tunnelMtu }
    const found = shared.plain ? monitor.finding(peer.id) : { isBlocked: false, largest: undefined }
    if (!found) return { ...listed, tunnelMtu }
    const mtu = found.largest === null ? listed.mtu : found.largest
    const isTooNarrow = mtu !== undefined && mtu < (shared.plain?.lowestMtu ?? 0)
    const isNeeded = (found.isBlocked || isTooNarrow) && fallback && tunnel?.hasWireguard() === true
    if (isNeeded) history.neededAt = now
    // Frames leave a path only for one that was seen to work. Until then, the tunnel is only kept up for the probes.
    const hasLeft = listed.tunnel === "used" || isTunnelled(clusterState, { secure: false }, self, peer)
    const isUsed = isNeeded && (hasLeft || trial === "passed" || monitor.hasNeverWorked(self, peer))
    if (isNeeded && !hasLeft) history.trial = trial === "running" ? trial : "due"
    const isKept = isNeeded || listed.tunnel === "used" || (listed.tunnel && now - history.neededAt < TUNNEL_KEPT_MS)
    // Estimate the tunnel's MTU from the plain path's, since the tunnel probably takes the same path. Otherwise large
    // frames would be lost until the tunnel is measured too.
    const entersTunnel = isUsed && isTooNarrow && listed.tunnel !== "used"
    const estimate = entersTunnel ? mtuInTunnel(mtu) : undefined
    return { tunnel: isUsed ? "used" : isKept ? "kept" : undefined, mtu, tunnelMtu: tunnelMtu ?? estimate }
  }

  /**
   * Returns the MTU that this node's record should have for the tunnel to the peer, or undefined if no limit is known.
   * The tunnel's hello messages show whether full-size frames pass; if they do not, probes find the largest size that
   * passes.
   */
  #tunnelMtu(peer: NodeRecord, listed: number | undefined, now: number): number | undefined {
    const { mtu, passes } = this.deps.tunnel?.fullSize(peer.id) ?? { mtu: 0, passes: null }
    if (passes === true) this.#measured.delete(peer.id)
    if (passes !== false) return passes === null ? listed : undefined
    const measured = this.#measured.getOrInsert(peer.id, { mtu: null, dueAt: now })
    if (now >= measured.dueAt && this.#measuring < MEASURES_AT_ONCE_MAX) {
      measured.dueAt = now + MEASURE_INTERVAL_MS
      this.#measuring++
      void this.deps.prober.largestInTunnel(peer, mtu, listed).then((largest) => {
        this.#measuring--
        if (largest === null) measured.dueAt = now
        else measured.mtu = largest
        if (largest !== null && largest !== listed) void this.update()
      })
    }
    return measured.mtu ?? listed
  }
}

/** The MTU in the tunnel over a path that carries `plainMtu` in plain VXLAN. */
function mtuInTunnel(plainMtu: number): number {
  const room = plainMtu + VXLAN_OVERHEAD_V4_BYTES - WIREGUARD_OVERHEAD_BYTES[4]
  return Math.max(MTU_MIN_BYTES, room - (room % WIREGUARD_PADDING_BYTES) - VXLAN_OVERHEAD_V4_BYTES)
}
