/**
 * Recovery after the permanent loss of a majority of the servers: one server continues alone. The others must never
 * return with their old logs: the cluster's recovery epoch, which nodes compare when they connect, is raised, and their
 * memberships end. They join again as new nodes.
 */
import type { RecoveryPreview } from "../../model/raft.ts"
import { put, readRecord, readVersioned } from "../records.ts"
import { type ClusterRecord, clusterRecord, type ClusterContext } from "../context.ts"
import { type Decision, RECOVERY_LOCK, NO_CHANGE } from "../transactions.ts"
import * as keys from "../../model/keys.ts"
import { removeNode } from "../nodes/removal.ts"
import { serverRecords } from "../nodes/node-records.ts"

export function recoveryPreview({ store, replication }: ClusterContext): RecoveryPreview {
  const { self, lastTerm, lastIndex, commit, lastContactMs } = replication.status()
  const servers = serverRecords(store)
  return {
    node: readRecord(store, "nodes", self)?.name ?? self,
    lastTerm,
    lastIndex,
    commit,
    undecided: Math.max(0, lastIndex - commit),
    lastContactMs: lastContactMs === null ? null : Math.round(lastContactMs),
    recoveryEpoch: clusterRecord(store).recoveryEpoch,
    removed: servers
      .filter(({ id }) => id !== self)
      .map(({ name }) => name)
      .sort(),
    recovered: false,
  }
}

/**
 * Call on the remaining server, after `Replication.recoverAlone`. Idempotent. Raises the epoch first: from then on the
 * former servers are refused.
 */
export async function completeRecovery(context: ClusterContext, epoch: number): Promise<void> {
  const { store, transactions, replication, log } = context
  const { self, members } = replication.status()
  await transactions.run([RECOVERY_LOCK], () => decideEpoch(context, epoch))
  const others = serverRecords(store).filter(
    (node) => node.id !== self && !members.some(({ nodeId }) => nodeId === node.id),
  )
  for (const node of others) await removeNode(context, { id: node.id, leave: false })
  log.warn("this server is now the only one; the others must join again", { epoch, removed: others.length })
}

function decideEpoch({ store }: ClusterContext, epoch: number): Decision<null> {
  const { value, modRevision } = readVersioned<ClusterRecord>(store, keys.CLUSTER_KEY)
  if (!value || value.recoveryEpoch >= epoch) return NO_CHANGE
  const raised: ClusterRecord = { ...value, recoveryEpoch: epoch }
  return {
    compare: [{ key: keys.CLUSTER_KEY, modRevision }],
    operations: [put(keys.CLUSTER_KEY, raised)],
    result: null,
  }
}
