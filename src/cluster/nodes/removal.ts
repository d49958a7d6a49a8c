/** Removes a node from the cluster, for `ovl leave` or `ovl node rm`. */
import { OvlError } from "../../base/errors.ts"
import { ENDPOINTS_PER_CALL_MAX } from "../../base/limits.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import type { Store } from "../../store/store.ts"
import type { ClusterContext } from "../context.ts"
import { endpointRecord, removableAtOnce, removal } from "../endpoints/removal.ts"
import { removeReservations } from "../endpoints/reservations.ts"
import { removeTakeovers } from "../endpoints/takeover.ts"
import * as keys from "../../model/store/keys.ts"
import { clusterStateRevision, type Decision, networkLock, NO_CHANGE, noChange, NODES_LOCK } from "../transactions.ts"
import {
  decode,
  existingRecord,
  read,
  readRecord,
  remove,
  unchangedRecord,
  versionedRecord,
  writeRecord,
} from "../records.ts"
import { removeAllEntries } from "../registry/stored-entries.ts"
import type { Params } from "../rpc/methods.ts"
import { removeFromRaft } from "../servers/raft-removal.ts"
import { ignoreUnknownLease } from "./heartbeat.ts"
import { nodesInCluster } from "./node-records.ts"
import { recordKey } from "../../model/resources.ts"
import { removeUnusedServerConfigs } from "../wireguard/server-configs.ts"
import { keepNodeNames } from "../routing/routes.ts"

/**
 * Removes a node in these steps, each a commit of its own, so that an interrupted call can be repeated:
 * 1. A server leaves Raft.
 * 2. The node gets the state `left`, and can create nothing any more.
 * 3. The node's endpoints and registrations are withdrawn.
 * 4. Unless `leave` is set, the node's record is deleted.
 * Errors: node_not_found, last_server (conflict), and for a server the errors of `removeFromRaft`.
 */
export async function removeNode(
  context: ClusterContext,
  { id, leave }: Params<"removeNode">,
): Promise<{ revision: number }> {
  const { store, transactions } = context
  const known = readRecord(store, "nodes", id)
  if (known) checkNotLastServer(store, known)
  if (known?.role === "server" && hasOtherServer(store, known)) await removeFromRaft(context, id)
  const { result: node } = await transactions.run([NODES_LOCK], () => decideLeaving(store, id))
  await withdrawEndpoints(context, id)
  await removeReservations(context, keys.nodeReservationsPrefix(id))
  await removeTakeovers(context, id)
  await removeUnusedServerConfigs(context)
  await removeAllEntries(context, node)
  await keepNodeNames(context, id)
  if (!leave) await transactions.run([NODES_LOCK], () => decideDeletion(store, id))
  await store.revokeLease(keys.nodeLease(id)).catch(ignoreUnknownLease)
  context.log.info(leave ? "node left" : "node removed", { node: node.name })
  return { revision: clusterStateRevision(store) }
}

function decideLeaving(store: Store, id: string): Decision<NodeRecord> {
  const node = existingRecord(store, "nodes", id)
  if (node.state === "left") return noChange(node)
  checkNotLastServer(store, node)
  const left: NodeRecord = { ...node, state: "left", voter: false, tunnel: undefined, stock: undefined }
  return {
    compare: [unchangedRecord(store, "nodes", id)],
    operations: [
      ...writeRecord("nodes", left, node),
      ...[keys.aliveKey(id), keys.nodeAccessKey(id), keys.nodeKeyKey(id), keys.hostRangesKey(id)].map(remove),
    ],
    result: node,
  }
}

/**
 * Refuses to remove the only server while other nodes remain, because it holds the store. Errors: `last_server`
 * (conflict).
 */
function checkNotLastServer(store: Store, leaving: NodeRecord): void {
  if (leaving.role !== "server" || hasOtherServer(store, leaving)) return
  const [other] = otherNodes(store, leaving)
  if (!other) return
  throw new OvlError(
    "last_server",
    `node ${leaving.name}: the only server, and ${other.name} is still in the cluster`,
    {
      hint: "run ovl leave on the other nodes first",
    },
  )
}

function otherNodes(store: Store, than: NodeRecord): NodeRecord[] {
  return nodesInCluster(store).filter(({ id }) => id !== than.id)
}

function hasOtherServer(store: Store, than: NodeRecord): boolean {
  return otherNodes(store, than).some((node) => node.role === "server")
}

/** Removes all endpoints of a node that has left the cluster. */
export async function withdrawEndpoints({ store, transactions }: ClusterContext, nodeId: string): Promise<void> {
  const page = () => {
    const { entries, more } = store.range(keys.nodeEndpointsPrefix(nodeId), { limit: ENDPOINTS_PER_CALL_MAX })
    const endpoints = removableAtOnce(entries.map((entry) => endpointRecord(store, decode<string>(entry))))
    return { endpoints, more: more || endpoints.length < entries.length }
  }
  for (let more = true; more;) {
    const locks = page().endpoints.map((endpoint) => networkLock(endpoint.networkId))
    const decided = await transactions.run([NODES_LOCK, ...locks], () => {
      const { endpoints, more: remaining } = page()
      return { ...removal(store, endpoints), result: remaining }
    })
    more = decided.result
  }
}

function decideDeletion(store: Store, id: string): Decision<null> {
  const { value: node, unchanged } = versionedRecord(store, "nodes", id)
  if (!node) return NO_CHANGE
  const operations = [remove(recordKey("nodes", id))]
  if (read<string>(store, keys.nodeNameKey(node.name)) === id) operations.push(remove(keys.nodeNameKey(node.name)))
  return { compare: [unchanged], operations, result: null }
}
