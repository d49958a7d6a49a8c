/**
 * Lists in this node's record the peers to which plain VXLAN does not pass, and the narrow paths. Both ends then send
 * through the tunnel, and networks lower their MTU.
 */
import { messageOf } from "../../base/errors.ts"
import { MTU_MIN_BYTES, VXLAN_OVERHEAD_V4_BYTES } from "../../base/limits.ts"
import type { Cluster } from "../../cluster/cluster.ts"
import type { NodeRecord, PathFault } from "../../model/node.ts"
import { findsPaths, isForwardedTo, LISTED_PATHS_MAX } from "../../model/paths.ts"
import { WIREGUARD_OVERHEAD_BYTES } from "../../model/tunnel/addresses.ts"
import type { AgentContext } from "../components.ts"
import type { TunnelManager } from "../tunnel/tunnel-manager.ts"
import type { PathMonitor } from "./path-monitor.ts"
import type { Prober } from "./prober.ts"

/** The tunnel stays this long for the frames under way, and for the next failure of a flapping path. */
export const TUNNEL_KEPT_MS = 10_000
/** An entry outlasts the pair's last shared network by this time, so that a replaced workload finds its path. */
export const UNSHARED_KEPT_MS = 60_000
/** Time between two measurements of a narrow path in the tunnel, and how many run at once. */
const MEASURE_INTERVAL_MS = 30_000
const MEASURES_AT_ONCE_MAX = 16
/** WireGuard pads each packet to a multiple of this (section 5.4.6 of its paper). */
const WIREGUARD_PADDING_BYTES = 16

export interface PathListOptions extends Pick<AgentContext, "nodeId" | "catalog" | "clock" | "log"> {
  cluster: Pick<Cluster, "updateNode">
  monitor: Pick<PathMonitor, "finding" | "shared">
  prober: Pick<Prober, "largestInTunnel">
  tunnel: Pick<TunnelManager, "hasWireguard" | "fullSize"> | undefined
  /** False: no peer is listed for the tunnel. */
  fallback: boolean
}

export class PathList {
  readonly #o: PathListOptions
  /** By node id, on the monotonic clock: when the two last shared a network, and last needed the tunnel. */
  #history = new Map<string, { sharedAt: number; neededAt: number }>()
  readonly #measured = new Map<string, { mtu: number | null; dueAt: number }>()
  #measuring = 0
  #report: Promise<void> | null = null

  constructor(options: PathListOptions) {
    this.#o = options
  }

  /** Reports what has changed. Never rejects; the next call repeats a failed report. */
  update(): Promise<void> {
    const { catalog, nodeId, cluster, log } = this.#o
    const self = catalog.nodes.get(nodeId)
    if (this.#report || self?.state !== "member") return this.#report ?? Promise.resolve()
    const entries = findsPaths(catalog) ? this.#entries(self) : []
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

  #entries(self: NodeRecord): [string, PathFault][] {
    const { catalog, monitor, clock } = this.#o
    const [before, now] = [this.#history, clock.monotonic()]
    this.#history = new Map()
    const ids = new Set([...Object.keys(self.paths ?? {}), ...monitor.shared().keys()])
    for (const id of this.#measured.keys()) if (!ids.has(id)) this.#measured.delete(id)
    const entries = [...ids].flatMap((id): [string, PathFault][] => {
      const peer = catalog.nodes.get(id)
      if (peer?.state !== "member") return []
      this.#history.set(id, before.get(id) ?? { sharedAt: now, neededAt: now })
      const fault = Object.entries(this.#entry(self, peer, now)).filter(([, value]) => value !== undefined)
      return fault.length > 0 ? [[id, Object.fromEntries(fault)]] : []
    })
    return entries.slice(0, LISTED_PATHS_MAX)
  }

  /** What is not known at the moment, as while the peer is down, stays as listed. */
  #entry(self: NodeRecord, peer: NodeRecord, now: number): PathFault {
    const { monitor, tunnel, fallback } = this.#o
    const listed = { ...self.paths?.[peer.id], ...(!fallback && { tunnel: undefined }) }
    const [history, shared] = [this.#history.get(peer.id)!, monitor.shared().get(peer.id)]
    if (!shared) {
      const isLasting = listed.tunnel === "used" && (isForwardedTo(self) || isForwardedTo(peer))
      return isLasting || now - history.sharedAt < UNSHARED_KEPT_MS ? listed : {}
    }
    history.sharedAt = now
    const tunnelMtu = this.#tunnelMtu(peer, listed.tunnelMtu, now)
    const found = shared.plain ? monitor.finding(peer.id) : { isBlocked: false, largest: undefined }
    if (!found) return { ...listed, tunnelMtu }
    const mtu = found.largest === null ? listed.mtu : found.largest
    const isTooNarrow = mtu !== undefined && mtu < (shared.plain?.lowestMtu ?? 0)
    const isNeeded = (found.isBlocked || isTooNarrow) && fallback && tunnel?.hasWireguard() === true
    if (isNeeded) history.neededAt = now
    const isKept = listed.tunnel === "used" || (listed.tunnel && now - history.neededAt < TUNNEL_KEPT_MS)
    // The tunnel probably takes the same path. Large frames would be lost until it is measured too.
    const entersTunnel = isNeeded && isTooNarrow && listed.tunnel !== "used"
    const estimate = entersTunnel ? mtuInTunnel(mtu) : undefined
    return { tunnel: isNeeded ? "used" : isKept ? "kept" : undefined, mtu, tunnelMtu: tunnelMtu ?? estimate }
  }

  /** Hellos show whether full-size frames pass; probes then find the largest that does. */
  #tunnelMtu(peer: NodeRecord, listed: number | undefined, now: number): number | undefined {
    const { mtu, passes } = this.#o.tunnel?.fullSize(peer.id) ?? { mtu: 0, passes: null }
    if (passes === true) this.#measured.delete(peer.id)
    if (passes !== false) return passes === null ? listed : undefined
    const measured = this.#measured.get(peer.id) ?? { mtu: null, dueAt: now }
    this.#measured.set(peer.id, measured)
    if (now >= measured.dueAt && this.#measuring < MEASURES_AT_ONCE_MAX) {
      measured.dueAt = now + MEASURE_INTERVAL_MS
      this.#measuring++
      void this.#o.prober.largestInTunnel(peer, mtu, listed).then((largest) => {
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
