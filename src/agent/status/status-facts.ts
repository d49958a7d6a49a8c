/** Input of `statusView`. */
import type { OvlError } from "../../base/errors.ts"
import type { Catalog } from "../../model/catalog.ts"
import type { CniView, NodeView, PathView, Problem } from "../../model/node.ts"
import type { RaftView } from "../../model/raft.ts"
import type { ClusterInfo } from "../../cluster/cluster.ts"
import type { ReplicationStatus } from "../../store/replication.ts"
import type { TunnelView } from "../../model/tunnel/schemas.ts"
import type { KernelHealth } from "../dataplane/kernel-health.ts"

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
  /** The problems of the node's components, by name. */
  components: Record<string, Problem[]>
  /** Null or left out: this node has no tunnel. */
  tunnel?: TunnelView | null
  paths?: PathView[]
  /** Left out: no backups are scheduled here. */
  backup?: { newest: string | null }
  /** The address of `--dns`. */
  dns?: string
  /** Left out: the CNI plugin is not installed. */
  cni?: CniView
  /** Why the cluster did not answer. */
  refusal: OvlError | null
}
