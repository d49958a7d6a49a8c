/**
 * Recovers from the permanent loss of a majority of the servers: one server continues alone. The other servers must
 * never return with their old logs, so they are removed from the cluster, and the cluster's recovery epoch, which nodes
 * compare when they connect, is raised. The other servers can join again as new nodes.
 */
import type { RecoveryPreview } from "../../model/store/raft.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { outsideAddresses } from "../../model/nodes/node-addresses.ts"
import { type FormerServer, RECOVERIES_MAX, type Recovery } from "../../model/store/recovery.ts"
import { parseAddress, withPort } from "../../transport/address.ts"
import { put, readRecord, readVersioned } from "../records.ts"
import { type ClusterRecord, clusterRecord, type ClusterContext } from "../context.ts"
import { type Decision, RECOVERY_LOCK, NO_CHANGE } from "../transactions.ts"
import * as keys from "../../model/store/keys.ts"
import { skipAllocations } from "../losses/skip-allocations.ts"
import { removeNode } from "../nodes/removal.ts"
import { serverRecords } from "../nodes/node-records.ts"

/** The limit on former servers in the cluster's record. The servers of earlier recoveries are dropped first. */
export const FORMER_SERVERS_MAX = 32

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
 * Raises the recovery epoch, moves the allocation cursors ahead, and removes the other servers' nodes. The epoch comes
 * first, because from then on the former servers are refused. Call on the remaining server, after
 * `Replication.recoverAlone`. Idempotent.
 */
export async function completeRecovery(context: ClusterContext, epoch: number): Promise<void> {
  const { store, transactions, replication, log } = context
  const { self, members } = replication.status()
  const others = serverRecords(store).filter(
    (node) => node.id !== self && !members.some(({ nodeId }) => nodeId === node.id),
  )
  const { result: isRaised } = await transactions.run([RECOVERY_LOCK], () => decideEpoch(context, epoch, others))
  // Allocation skips ahead, because the lost servers may have assigned the next addresses and VNIs to workloads that
  // their nodes will still report to this server.
  if (isRaised) await skipAllocations(context)
  for (const node of others) await removeNode(context, { id: node.id, leave: false })
  log.warn("this server is now the only one; the others must join again", { epoch, removed: others.length })
}

function decideEpoch(
  { store, replication, clock }: ClusterContext,
  epoch: number,
  others: NodeRecord[],
): Decision<true | null> {
  const { value, unchanged } = readVersioned<ClusterRecord>(store, keys.CLUSTER_KEY)
  if (!value || value.recoveryEpoch >= epoch) return NO_CHANGE
  const { self: nodeId } = replication.status()
  const self = readRecord(store, "nodes", nodeId)
  const recovery = { epoch, nodeId, name: self?.name ?? nodeId, address: self?.peerAddress ?? "" }
  const raised = withRecovery(value, recovery, others, clock.now())
  return {
    compare: [unchanged],
    operations: [put(keys.CLUSTER_KEY, raised)],
    result: true,
  }
}

/** Adds a recovery to the cluster's record, with the servers that may return with their old data. */
export function withRecovery(
  cluster: ClusterRecord,
  recovery: Recovery,
  servers: readonly NodeRecord[],
  now: number,
): ClusterRecord {
  const former = servers.map((node) => formerServer(node, now))
  return {
    ...cluster,
    recoveryEpoch: recovery.epoch,
    // A node that has been down since a restore with `--revoke-tokens` must not bring its WireGuard clients back.
    ...(cluster.revokedInEpoch === cluster.recoveryEpoch && { revokedInEpoch: recovery.epoch }),
    recoveries: [...(cluster.recoveries ?? []), recovery].slice(-RECOVERIES_MAX),
    formerServers: [...(cluster.formerServers ?? []), ...former].slice(-FORMER_SERVERS_MAX),
  }
}

/**
 * Returns the entry for a server that a recovery removes. A server that has not joined again since a restore has no
 * peer address, and gets no addresses.
 */
export function formerServer(node: NodeRecord, removedAt: number): FormerServer {
  const { id, name, peerAddress, publicPort } = node
  if (peerAddress === null) return { id, name, addresses: [], removedAt }
  const outside = withPort(outsideAddresses(node), publicPort ?? parseAddress(peerAddress).port)
  return { id, name, addresses: [...new Set([peerAddress, ...outside])], removedAt }
}
