/**
 * What a simulated node does without: probes of the underlay, notices of moved servers, and its cluster state on disk.
 */
import type * as real from "../../../src/agent/cluster-state/cache.ts"
import type { ProbeSocket } from "../../../src/agent/reachability/probe-socket.ts"

export function openProbeSocket(): ProbeSocket {
  return { send: () => null, canReceive: () => false, watchFrames: () => null, close: () => {} }
}

export function cutsMergedVxlan(): boolean {
  return false
}

export class ClusterStateCache implements Pick<real.ClusterStateCache, keyof real.ClusterStateCache> {
  readonly failure = null
  readonly keepsRemovedAccess = false
  readonly load = () => null
  readonly changed = (onSaved?: () => void) => onSaved?.()
  readonly commit = async () => {}
  readonly eraseForeignRecords = async () => {}
  readonly close = async () => {}
}

export function listenForMovedServers(): { close(): void } {
  return { close: () => {} }
}
