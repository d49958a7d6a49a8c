/**
 * The servers' side of `ovl node update --role client`. The demoted server need not run: when it finds itself without a
 * leader, it asks another server for a client's certificate (`daemon/server/demotion.ts`).
 */
import { NODE_CERTIFICATE_DAYS } from "../../base/limits.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { checkDemotion } from "../../model/nodes/promotion.ts"
import { signRequest } from "../../transport/tls/certificates.ts"
import { refuseDuringRotation } from "../authority/rotation-guard.ts"
import type { ClusterContext } from "../context.ts"
import { writeRecord } from "../records.ts"
import type { Answer, Params } from "../rpc/methods.ts"
import { readServerLeases, removeFromRaft, requireLeader } from "../servers/raft-removal.ts"
import { checkQuorumWithout, localRaftView } from "../servers/servers.ts"
import { clusterStateRevision, NO_CHANGE, NODES_LOCK } from "../transactions.ts"
import { raiseClusterVersion } from "./cluster-version.ts"
import { nodeRecords } from "./node-records.ts"
import { nodeInCluster, versionedNodeInCluster } from "./nodes.ts"
import { clusterAuthority } from "./tokens.ts"

/**
 * Marks the server, takes it out of Raft, and records it as a client. A leader that finds a marked server outside Raft
 * repeats the call. Errors: node_not_found, not_member, rotation_unfinished, and those of `checkDemotion` and
 * `removeFromRaft`.
 */
export async function demoteNode(context: ClusterContext, { id }: Params<"demoteNode">): Promise<Answer<"demoteNode">> {
  const { store, log } = context
  await store.barrier()
  const node = nodeInCluster(store, id)
  if (node.role === "client") return { revision: clusterStateRevision(store) }
  const hasLeftRaft = node.demoting && !requireLeader(context).members.some(({ nodeId }) => nodeId === id)
  if (!hasLeftRaft) {
    checkDemotion(node, [...nodeRecords(store).values()])
    refuseDuringRotation(store, `make ${node.name} a client`)
    await readServerLeases(context)
    checkQuorumWithout(localRaftView(context), id)
    await raiseClusterVersion(context, "--role client")
    await changeServer(context, id, (server) => ({ ...server, demoting: true }))
    await removeFromRaft(context, id)
  }
  await changeServer(context, id, asClient)
  log.info("a server becomes a client", { node: node.name })
  return { revision: clusterStateRevision(store) }
}

function asClient({ demoting: _, observed: __, demotions = 0, ...node }: NodeRecord): NodeRecord {
  return { ...node, role: "client", voter: false, peerAddress: null, demotions: demotions + 1 }
}

async function changeServer(context: ClusterContext, id: string, change: (server: NodeRecord) => NodeRecord) {
  const { store, transactions } = context
  await transactions.run([NODES_LOCK], () => {
    const { node, unchanged } = versionedNodeInCluster(store, id)
    if (node.role === "client") return NO_CHANGE
    // On etcd, no change of a Raft configuration keeps the last two servers from being demoted at once.
    checkDemotion(node, [...nodeRecords(store).values()])
    return { compare: [unchanged], operations: writeRecord("nodes", change(node), node), result: null }
  })
}

/** Errors: node_not_found, not_member, rotation_unfinished, no_leader. */
export async function certifyDemoted(
  { store }: ClusterContext,
  { id, csrPem, demotions }: Params<"certifyDemoted">,
): Promise<Answer<"certifyDemoted">> {
  await store.barrier()
  const { name, role, demotions: recorded = 0 } = nodeInCluster(store, id)
  if (role === "server" || recorded <= demotions) return { certPem: null }
  refuseDuringRotation(store, `make ${name} a client`)
  const subject = { nodeId: id, name, role, days: NODE_CERTIFICATE_DAYS }
  return { certPem: await signRequest(clusterAuthority(store), csrPem, subject) }
}
