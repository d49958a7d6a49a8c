/**
 * Watches for the frames of workloads from one node while its probes are lost. A frame that arrives overrules the loss of
 * a probe on the same way and in the same direction, unless the probe is larger.
 */
import type { ClusterState } from "../../model/cluster-state.ts"
import { PROBE_PAYLOAD_MAX_BYTES, PROBE_SMALL_BYTES } from "../../model/diagnostics/probe-packet.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { faultsBetween, usesOnlyTunnel } from "../../model/tunnel/paths.ts"
import { portOf, type ProbeWay, type ReceivedSizes } from "./probe-attempt.ts"
import type { ProbeSocket } from "./probe-socket.ts"

export interface WatchedPath {
  clusterState: ClusterState
  self: NodeRecord
  peer: NodeRecord
  way: ProbeWay
  /** The payload size of a full frame. */
  full: number
}

/** Starts the watch. The returned function ends it, and returns the sizes that have arrived. */
export function watchFrames(socket: Pick<ProbeSocket, "watchFrames">, path: WatchedPath): () => ReceivedSizes {
  const { clusterState, self, peer, way } = path
  const sendsFromTunnel = way === "secure" || (way === "tunnel" && usesOnlyTunnel(clusterState, peer))
  const from = sendsFromTunnel ? peer.tunnel?.address : peer.address
  const to = way === "plain" ? self.address : self.tunnel?.address
  const watch = (min: number, max: number) =>
    from && to ? socket.watchFrames({ from, to, port: portOf(way), min, max }) : null
  const small = watch(PROBE_SMALL_BYTES, PROBE_PAYLOAD_MAX_BYTES)
  // The kernel joins the packets of a flow (GRO), so only the exact size shows a full frame. With a lowered MTU, even
  // that size is joined from smaller ones.
  const full = way === "plain" && !isListedNarrow(path) ? watch(path.full, path.full) : null
  return () => ({ small: end(small), full: end(full) })
}

export function isListedNarrow({ self, peer }: Omit<WatchedPath, "way" | "full">): boolean {
  return faultsBetween(self, peer).some(({ mtu }) => mtu !== undefined)
}

function end(watch: ReturnType<ProbeSocket["watchFrames"]>): boolean {
  const hasArrived = watch?.isDelivered() ?? false
  watch?.close()
  return hasArrived
}
