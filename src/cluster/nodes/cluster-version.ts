/** Raises the cluster's version, after which no node of an earlier release may join, connect or start. */
import { CLUSTER_VERSION, requireUpgraded } from "../../model/versions.ts"
import { CLUSTER_KEY } from "../../model/store/keys.ts"
import { recordKey } from "../../model/resources.ts"
import { type ClusterContext, clusterRecord } from "../context.ts"
import { put, readVersioned, versionedRecord, writeRecord } from "../records.ts"
import { NO_CHANGE, NODES_LOCK } from "../transactions.ts"
import { nodeRecords, serverRecords } from "./node-records.ts"

/**
 * Await this on the leader before storing something that the release before must not ignore, such as a restriction.
 * Until its first success, nodes may be downgraded. `what` names the request for the user. Errors: nodes_too_old
 * (conflict).
 */
export async function raiseClusterVersion(
  { store, transactions }: Pick<ClusterContext, "store" | "transactions">,
  what: string,
): Promise<void> {
  await transactions.change([NODES_LOCK], () => {
    const record = clusterRecord(store)
    if (record.clusterVersion === CLUSTER_VERSION) return NO_CHANGE
    requireUpgraded(nodeRecords(store).values(), what)
    const raised = { clusterVersion: CLUSTER_VERSION }
    const compare = [{ key: CLUSTER_KEY, modRevision: readVersioned(store, CLUSTER_KEY).modRevision }]
    const operations = [put(CLUSTER_KEY, { ...record, ...raised })]
    // Clients do not receive the cluster's record, and learn the version from the servers' records.
    for (const server of serverRecords(store)) {
      compare.push({
        key: recordKey("nodes", server.id),
        modRevision: versionedRecord(store, "nodes", server.id).modRevision,
      })
      operations.push(...writeRecord("nodes", { ...server, ...raised }, server))
    }
    return { compare, operations, result: null }
  })
}
