/** Raises the cluster's version, after which no node of an earlier release may join, connect or start. */
import { CLUSTER_VERSION, requireUpgraded } from "../../model/versions.ts"
import { CLUSTER_KEY } from "../../model/store/keys.ts"
import { type ClusterContext, clusterRecord } from "../context.ts"
import type { Records } from "../draft.ts"
import { put, unchangedKey, unchangedRecord, writeRecord } from "../records.ts"
import { type Decision, NO_CHANGE, NODES_LOCK } from "../transactions.ts"
import { nodeRecords, serverRecords } from "./node-records.ts"

/**
 * Returns a decision that also raises the cluster's version, so that a refused change or a dry run raises nothing. Use
 * it to store something that the release before must not ignore, such as a restriction, and hold NODES_LOCK. Until the
 * first such commit, nodes may be downgraded. `what` names the request for the user. Errors: nodes_too_old (conflict).
 */
export function withRaisedVersion<T>(store: Records, what: string, decision: Decision<T>): Decision<T> {
  const record = clusterRecord(store)
  if (record.clusterVersion === CLUSTER_VERSION) return decision
  requireUpgraded(nodeRecords(store).values(), what)
  const raised = { clusterVersion: CLUSTER_VERSION }
  const compare = [unchangedKey(store, CLUSTER_KEY)]
  const operations = [put(CLUSTER_KEY, { ...record, ...raised })]
  // Clients do not receive the cluster's record, and learn the version from the servers' records.
  for (const server of serverRecords(store)) {
    compare.push(unchangedRecord(store, "nodes", server.id))
    operations.push(...writeRecord("nodes", { ...server, ...raised }, server))
  }
  return {
    compare: [...compare, ...decision.compare],
    operations: [...operations, ...decision.operations],
    result: decision.result,
  }
}

/**
 * Raises the version in a commit of its own, for a change that is no transaction. Await this on the leader, after all
 * checks of that change. Errors: those of `withRaisedVersion`.
 */
export async function raiseClusterVersion(
  { store, transactions }: Pick<ClusterContext, "store" | "transactions">,
  what: string,
): Promise<void> {
  await transactions.change([NODES_LOCK], () => withRaisedVersion(store, what, NO_CHANGE))
}
