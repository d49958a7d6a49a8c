/** Shows the servers, transfers leadership and removes a server. New servers become voters by `membership.ts`. */
import { OvlError } from "../../base/errors.ts"
import type { RaftView } from "../../model/raft.ts"
import { readRecord } from "../records.ts"
import type { ClusterContext } from "../context.ts"
import { catalogRevision } from "../transactions.ts"
import * as keys from "../../model/keys.ts"
import { notAServer } from "../nodes/errors.ts"
import { nodeName } from "../nodes/nodes.ts"
import { removeNode } from "../nodes/removal.ts"
import type { Params } from "../rpc/methods.ts"
import { removeFromRaft, requireLeader } from "./raft-removal.ts"
import { raftView } from "./raft-view.ts"
import { nodeRecords } from "../nodes/node-records.ts"
import { recordKey } from "../../model/resources.ts"
import { notFound } from "../../model/lookup.ts"

/** As `raft` of `Cluster`; on a follower, fields that only the leader knows are null. */
export function localRaftView({ store, replication }: ClusterContext): RaftView {
  const nodes = [...nodeRecords(store).values()]
  return raftView(replication.status(), nodes, (id) => store.get(keys.aliveKey(id)) !== undefined)
}

/** As `transferLeader` of `Cluster`; also `not_leader` (unavailable). */
export async function transferLeader(
  context: ClusterContext,
  { nodeId }: Params<"transferLeader">,
): Promise<{ leader: string }> {
  const { store, replication, log } = context
  const { members, self } = requireLeader(context)
  if (nodeId === self) return { leader: self }
  if (nodeId !== null) {
    const name = nodeName(store, nodeId)
    if (!store.get(recordKey("nodes", nodeId))) throw notFound("node", nodeId)
    if (!members.some((member) => member.nodeId === nodeId && member.voter))
      throw new OvlError("not_a_voter", `cannot transfer leadership to ${name}: it is not a voter`, {
        kind: "conflict",
        hint: "ovl raft ls shows the voters",
      })
  } else if (!members.some(({ voter, leader }) => voter && !leader)) {
    throw new OvlError("not_a_voter", "cannot transfer leadership: there is no other voter", {
      kind: "conflict",
      hint: "add one with ovl join --server",
    })
  }
  await replication.transfer(nodeId)
  const leader = replication.status().leader ?? nodeId ?? self
  log.info("transferred leadership", { to: nodeName(store, leader) })
  return { leader }
}

/** As `removeServer` of `Cluster`. */
export async function removeServer(
  context: ClusterContext,
  { id }: Params<"removeServer">,
): Promise<{ revision: number }> {
  const { store, replication } = context
  const node = readRecord(store, "nodes", id)
  const isMember = replication.status().members.some(({ nodeId }) => nodeId === id)
  if (!node && !isMember) throw notFound("node", id)
  if (node && node.role !== "server" && !isMember) throw notAServer(node.name)
  if (node) return removeNode(context, { id, leave: false })
  await removeFromRaft(context, id)
  return { revision: catalogRevision(store) }
}
