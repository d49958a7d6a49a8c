/** Dependencies and helpers shared by all parts of the cluster's implementation. */
import type { Clock } from "../base/clock.ts"
import { OvlError } from "../base/errors.ts"
import type { Log } from "../base/log.ts"
import type { Random } from "../base/random.ts"
import type { Replication } from "../store/replication.ts"
import type { Store } from "../store/store.ts"
import type { Catalog } from "../model/catalog.ts"
import { CLUSTER_KEY } from "../model/keys.ts"
import type { Problem } from "../model/node.ts"
import type { ServerReach } from "../model/raft.ts"
import { read } from "./records.ts"
import type { OptimisticTransactions } from "./transactions.ts"
import type { Records } from "./draft.ts"

export interface ClusterContext {
  store: Store
  clock: Clock
  random: Random
  log: Log
  transactions: OptimisticTransactions
  replication: Replication
  /** All replicated records, exactly as the store has them. */
  catalog(): Catalog
  reachOf?: (nodeId: string) => ServerReach
  /** Left out: the store is embedded, and the servers form a Raft group. */
  etcd?: { url: string; problems(): Problem[] }
}

export interface ClusterRecord {
  id: string
  kvPrefix: string
  /** Raised when a server continues alone after a lost majority: nodes with a lower epoch are refused. */
  recoveryEpoch: number
  /** New networks are secure unless the request says otherwise. */
  secureByDefault?: boolean
  created: string
}

/** Errors: `no_cluster` (unavailable) when the store holds none yet. */
export function clusterRecord(store: Records): ClusterRecord {
  const record = read<ClusterRecord>(store, CLUSTER_KEY)
  if (record) return record
  throw noCluster()
}

export function noCluster(): OvlError {
  return new OvlError("no_cluster", "store: holds no cluster", { hint: "start one: ovl serve" })
}

/** The current time as RFC 3339 text. */
export function timestamp(clock: Clock): string {
  return new Date(clock.now()).toISOString()
}
