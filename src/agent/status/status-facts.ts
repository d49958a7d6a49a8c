/** Input of `statusView`. */
import type { OvlError } from "../../base/errors.ts"
import type { Catalog } from "../../model/catalog.ts"
import type { NodeView, Problem } from "../../model/node.ts"
import type { RaftView } from "../../model/raft.ts"
import type { ClusterInfo } from "../../cluster/cluster.ts"
import type { ReplicationStatus } from "../../store/replication.ts"
import type { TunnelView } from "../../model/tunnel/schemas.ts"

export interface KernelHealth {
  inSync: boolean
  lastReconcile: string | null
  /** CPU time of the last full reconcile. */
  reconcileCpuMs: number | null
  repairs: number
  /** Reasons why the kernel is not in sync, a sentence each. */
  problems: string[]
  /** Conflicts with others on this host that ovl must not repair. */
  conflicts: Problem[]
}

/** Scheduled backups of this server. */
export interface BackupReport {
  /** When the newest one was made, ISO 8601; null: there is none. */
  newest: string | null
  problems: Problem[]
}

export interface StatusFacts {
  nodeId: string
  /** Used until the catalog has this node's record. */
  self: Pick<NodeView, "name" | "address" | "role" | "version">
  catalog: Catalog
  /** Null: no server answers. */
  info: ClusterInfo | null
  /** The servers as the leader sees them, else as this server does; null: unknown. */
  servers: RaftView | null
  /** This server's replication status; null on a client. */
  here: ReplicationStatus | null
  clusterId: string
  kernel: KernelHealth
  /** Problems of the paths to other nodes. */
  underlay: Problem[]
  /** `view` is null while this node has no tunnel. */
  tunnel?: { view: TunnelView | null; problems: Problem[] }
  /** Networks whose DNS listener is down. */
  names: Problem[]
  /** Disk space and certificates. */
  host?: Problem[]
  /** Null or left out: no backups are scheduled here. */
  backup?: BackupReport | null
  /** Why the cluster did not answer. */
  refusal: OvlError | null
}
