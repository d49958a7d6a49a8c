/** Input of `statusView`. */
import type { ComponentName } from "../components.ts"
import type { OvlError } from "../../base/errors.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import type { ClockReading } from "./clock-problems.ts"
import type { CniView, LocalBackupView, NodeView, PathView } from "../../model/nodes/node.ts"
import type { Observation } from "../../model/nodes/observation.ts"
import type { RaftView } from "../../model/store/raft.ts"
import type { ClusterInfo } from "../../cluster/cluster.ts"
import type { ReplicationStatus } from "../../store/replication.ts"
import type { TunnelView } from "../../model/tunnel/schemas.ts"
import type { KernelHealth } from "../dataplane/kernel-health.ts"
import type { LostNode } from "../reachability/peer-causes.ts"
import type { Problem } from "../../model/problem.ts"

export interface StatusFacts {
  nodeId: string
  /** This node's own description, used until the cluster state has its record. */
  self: Pick<NodeView, "name" | "address" | "role" | "version">
  clusterState: ClusterState
  /** The cluster's summary from a server; null if no server answers. */
  info: ClusterInfo | null
  /** The servers as the leader sees them, else as this server does; null: unknown. */
  servers: RaftView | null
  /** This server's replication status; null on a client. */
  here: ReplicationStatus | null
  clusterId: string
  /** The fingerprint of the authority that this node trusts. */
  authority?: string
  /** Whether this node's certificate authority has ever been replaced. */
  hasRotated?: boolean
  clocks?: ClockReading
  kernel: KernelHealth
  /** The problems of the node's components, by name. `leaderClock` has those of the comparison of clocks. */
  components: Partial<Record<ComponentName | "leaderClock", Problem[]>>
  /** Returns what the search for a cause has found out about a node that does not respond. */
  lostNode?: (nodeId: string) => LostNode | undefined
  /** The problems of the nodes to which a path has a problem, by node name. */
  ofPeers?: ReadonlyMap<string, Problem[]>
  observations?: Observation[]
  /** The time of these facts, in milliseconds since the epoch. */
  now?: number
  /** The state of the tunnel; null or left out if this node has no tunnel. */
  tunnel?: TunnelView | null
  paths?: PathView[]
  /** The time of the newest scheduled backup; left out if no backups are scheduled on this node. */
  backup?: { newest: string | null }
  localBackups?: LocalBackupView[]
  /** The time of the last recorded backup; left out on a client, and if no backup is recorded. */
  lastBackup?: string
  /** The address of `--dns`. */
  dns?: string
  /** The state of the CNI plugin; left out if the plugin is not installed. */
  cni?: CniView
  /** Why the cluster did not answer. */
  refusal: OvlError | null
}
