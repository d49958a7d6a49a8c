/**
 * The leader's side of `ovl node update --role server`: records a client as a server, and signs a server's certificate
 * for it. The node then gets its vote as a joined server does (`servers/membership.ts`).
 */
import { OvlError } from "../../base/errors.ts"
import { NODE_CERTIFICATE_DAYS } from "../../base/limits.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { checkNotLimited } from "../../model/nodes/promotion.ts"
import { memberChangeBusy } from "../../store/replicated/member-changes.ts"
import { formatAddress } from "../../transport/address.ts"
import { signRequest } from "../../transport/tls/certificates.ts"
import { refuseDuringRotation } from "../authority/rotation-guard.ts"
import type { ClusterContext } from "../context.ts"
import { writeRecord } from "../records.ts"
import type { Answer, Params } from "../rpc/methods.ts"
import { requireLeader } from "../servers/raft-removal.ts"
import { clusterStateRevision, type Decision, NO_CHANGE, NODES_LOCK } from "../transactions.ts"
import { claimOfKnownNode } from "./address-claims.ts"
import { IF_STORE_IS_LOST } from "./errors.ts"
import { checkSameStore } from "./join.ts"
import { nodeName, versionedNodeInCluster } from "./nodes.ts"
import { clusterAuthority } from "./tokens.ts"

type Request = Params<"promoteNode">

/**
 * A node that was interrupted before it saved the certificate repeats the call. Errors: node_not_found, not_member,
 * server_not_limited, rotation_unfinished, store_differs, store_missing, nat_unsupported, server_unreachable,
 * member_change_busy.
 */
export async function promoteNode(context: ClusterContext, request: Request): Promise<Answer<"promoteNode">> {
  const { store, transactions, log } = context
  await store.barrier()
  const { node } = checkedNode(context, request)
  checkSameStore(context, request)
  // A node that is recorded as a server repeats a call that was accepted.
  const mustReach = node.role === "client" && !request.allowUnreachable
  if (mustReach && !(await context.reachesClient?.(node.id, request.addresses)))
    throw unreachable(context, node, request)
  const subject = { nodeId: node.id, name: node.name, role: "server", days: NODE_CERTIFICATE_DAYS } as const
  // The request is signed first, so that a malformed one changes nothing.
  const certPem = await signRequest(clusterAuthority(store), request.csrPem, subject)
  await transactions.run([NODES_LOCK], () => decidePromotion(context, request))
  log.info("a client becomes a server", { node: node.name })
  return { certPem, revision: clusterStateRevision(store) }
}

function checkedNode(context: ClusterContext, { id, demotions }: Request) {
  const { store, etcd } = context
  const versioned = versionedNodeInCluster(store, id)
  const { node } = versioned
  checkNotLimited(node)
  // The node continues a promotion by itself, and must not undo a demotion that it has not seen yet.
  if (demotions !== node.demotions) throw memberChangeBusy(`${node.name} was made a client a moment ago`)
  refuseDuringRotation(store, `make ${node.name} a server`)
  // A node that has acknowledged entries and runs as a client again has lost them, and its votes with them.
  const member = requireLeader(context).members.find(({ nodeId }) => nodeId === id)
  if (!etcd && (member?.voter || member?.progress?.match)) throw hasLostStore(node)
  return versioned
}

function decidePromotion(context: ClusterContext, request: Request): Decision<null> {
  const { node: before, unchanged } = checkedNode(context, request)
  const { nat: _, ...reachable } = before
  const peerAddress = formatAddress({ host: before.address, port: request.peerPort })
  const server: NodeRecord = { ...reachable, role: "server", voter: context.etcd !== undefined, peerAddress }
  if (Bun.deepEquals(server, before)) return NO_CHANGE
  const { node, compare, operations } = claimOfKnownNode(context.store, before, server, false)
  return {
    compare: [unchanged, ...compare],
    operations: [...operations, ...writeRecord("nodes", node, before)],
    result: null,
  }
}

function unreachable({ store, replication }: ClusterContext, node: NodeRecord, request: Request): OvlError {
  const { name, nat } = node
  const { peerPort, addresses } = request
  const why = `the leader ${nodeName(store, replication.status().self)} cannot connect to it at ${addresses.join(", ")}`
  if (nat)
    return new OvlError("nat_unsupported", `cannot make ${name} a server: it is behind NAT, and ${why}`, {
      hint: `every node must reach a server: choose another node, or forward TCP port ${peerPort} to ${name}`,
    })
  return new OvlError("server_unreachable", `cannot make ${name} a server: ${why}`, {
    hint: `allow TCP port ${peerPort} from all nodes to ${name}, then repeat the command`,
  })
}

function hasLostStore({ name }: NodeRecord): OvlError {
  return new OvlError("store_missing", `server ${name}: its data directory is from the time when it was a client`, {
    hint: `mount the disk with its current data directory. ${IF_STORE_IS_LOST}`,
  })
}
