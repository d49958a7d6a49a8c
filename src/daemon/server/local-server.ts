/** The state and the metrics of this server's store and Raft membership, available without a leader. */
import { statSync } from "node:fs"
import { join } from "node:path"
import type { LocalServer } from "../../agent/node-api.ts"
import { messageOf, type OvlError } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import { counter, gauge, type Measure } from "../../base/measures.ts"
import type { LocalCluster } from "../../cluster/local-cluster.ts"
import type { RaftView } from "../../model/store/raft.ts"
import type { StoreCounters } from "../../store/replicated/driver-environment.ts"
import type { Replication } from "../../store/replication.ts"
import type { RaftPeerState } from "../../transport/raft/raft-transport.ts"
import {
  excludesNode,
  finishRecovery,
  isUnfinished,
  recoverAlone,
  type RecoveryContext,
  requireEmbeddedStore,
  requireServing,
  supersededError,
} from "../recovery/recover.ts"
import { type Problem, problemFromError } from "../../model/problem.ts"

export interface LocalServerOptions extends RecoveryContext {
  cluster: LocalCluster
  replication: Replication
  /** Returns the state of the Raft connections to the other servers. */
  peers(): RaftPeerState[]
  /** Returns the error that says that the cluster continues without this server. By default it is a peer's refusal. */
  refusal?: () => OvlError | null
  /** Metrics of the store, of replication and of the transport. */
  measures(): Measure[]
  replacedError(): OvlError | null
  log: Log
}

/** Creates the `LocalServer`. Until `close`, it also completes an interrupted recovery in the background. */
export function openLocalServer(options: LocalServerOptions): LocalServer & { problems(): Problem[]; close(): void } {
  const { identity, cluster, replication, log } = options
  const finish = () =>
    void finishRecovery(options).catch((error) => log.warn("cannot finish the recovery yet", { why: messageOf(error) }))
  const unlisten = replication.onChange(finish)
  finish()
  return {
    status: () => replication.status(),
    isStalled: cluster.isStalled,
    view: () => viewOf(cluster.localRaftView(), options.peers()),
    storedClusterState: cluster.storedClusterState,
    refusal: options.refusal ?? (() => refusalOf(options.peers(), identity.recoveryEpoch)),
    problems: () => storeProblems(options),
    measures: () => options.measures(),
    recoveryPreview: () => {
      requireEmbeddedStore(identity)
      return cluster.recoveryPreview()
    },
    recover: async () => {
      requireEmbeddedStore(identity)
      requireServing(identity)
      const refusal = refusalOf(options.peers(), identity.recoveryEpoch)
      if (refusal && !isUnfinished(options)) throw supersededError(refusal)
      return recoverAlone(options)
    },
    close: unlisten,
  }
}

/** Without a leader, the state of the other servers is derived from the connections to them. */
function viewOf(view: RaftView, peers: readonly RaftPeerState[]): RaftView {
  if (view.leader !== null) return view
  const servers = view.servers.map((server) => {
    const peer = peers.find(({ nodeId }) => nodeId === server.id)
    return peer ? { ...server, state: peer.connected ? ("alive" as const) : ("failed" as const) } : server
  })
  return { ...view, servers }
}

/** Returns a peer's refusal which shows that this server was removed or left behind by a recovery, or else null. */
export function refusalOf(peers: readonly RaftPeerState[], ownEpoch: number): OvlError | null {
  return peers.find(({ lastError }) => lastError && excludesNode(lastError, ownEpoch))?.lastError ?? null
}

/** Reports replaced store files, unless the store has stopped: the replication status then reports the failure. */
function storeProblems({ replication, replacedError }: LocalServerOptions): Problem[] {
  const error = replication.status().failure ? null : replacedError()
  return error ? [problemFromError(error, "error")] : []
}

export function peerMetrics(peers: readonly RaftPeerState[]): Measure[] {
  const each = (value: (peer: RaftPeerState) => number): Measure["values"] =>
    peers.map((peer) => [{ id: peer.nodeId, address: peer.address }, value(peer)] as const)
  return [
    {
      name: "ovl_raft_peer_connected",
      type: "gauge",
      help: "1 while both connections to another server are open",
      values: each(({ connected }) => (connected ? 1 : 0)),
    },
    {
      name: "ovl_raft_peer_queued_bytes",
      type: "gauge",
      help: "Bytes queued for another server",
      values: each(({ queuedBytes }) => queuedBytes),
    },
    {
      name: "ovl_raft_peer_dropped_messages_total",
      type: "counter",
      help: "Raft messages to another server that were dropped; Raft repeats what is needed",
      values: each(({ droppedMessages }) => droppedMessages),
    },
  ]
}

/** Returns the metrics of the store and of Raft. `dataDir` is the daemon's data directory. */
export function storeMetrics(counters: StoreCounters, dataDir: string): Measure[] {
  const { commits, commitMs, proposals, electionsWon, leaderChanges, snapshotsSent, snapshotsInstalled } = counters
  const room = counters.keyRoomBytes
  const bytes = statSync(join(dataDir, "store/data.mdb"), { throwIfNoEntry: false })?.size
  return [
    counter("ovl_store_commits_total", "Commits to this server's disk", commits),
    counter("ovl_store_commit_seconds_total", "Total duration of these commits", commitMs / 1_000),
    ...(bytes === undefined ? [] : [gauge("ovl_store_bytes", "Size of the store's file, free pages included", bytes)]),
    ...(room === undefined ? [] : [gauge("ovl_store_room_bytes", "Disk space that is left for users' keys", room)]),
    gauge("ovl_raft_log_bytes", "Approximate size of the entries in this server's log", counters.logBytes),
    counter("ovl_raft_proposals_total", "Commands proposed by this server as leader", proposals),
    counter("ovl_raft_elections_won_total", "Elections won by this server", electionsWon),
    counter("ovl_raft_leader_changes_total", "Changes of the leader seen by this server", leaderChanges),
    counter("ovl_raft_snapshots_sent_total", "Snapshots sent to servers that lagged too far", snapshotsSent),
    counter(
      "ovl_raft_snapshots_installed_total",
      "Snapshots received and installed by this server",
      snapshotsInstalled,
    ),
  ]
}
