/**
 * Serves the calls of other nodes. The certificate identifies the peer, the store says whether the peer is still in the
 * cluster, and `access.ts` decides what the peer may call.
 */
import { asOvlError, OvlError } from "../../base/errors.ts"
import type { Change, ChangeBatch } from "../../model/cluster-state.ts"
import { hostOf } from "../../transport/address.ts"
import type { CallContext, PeerHandler, PeerIdentity, Publisher } from "../../transport/peer.ts"
import { isRecordedCall } from "../history/methods.ts"
import type { LocalCluster } from "../local-cluster.ts"
import { notMember } from "../nodes/errors.ts"
import { runAuthorised } from "./access.ts"
import { BatchSender } from "./batch-messages.ts"
import { FOLLOW_METHOD, METHODS, type MethodName, methodNamed, type Params, wireName } from "./methods.ts"
import { type FollowParams, followParamsSchema } from "./schemas.ts"

/**
 * Returns the handler for other nodes' calls. Besides its method's errors, a call can fail with forbidden,
 * node_limited, not_member (forbidden), params_invalid (usage), method_unknown (not_found) and not_leader
 * (unavailable).
 */
export function clusterHandler(cluster: LocalCluster): PeerHandler {
  return {
    call: async (method, params, context) => {
      const name = methodNamed(method)
      if (name === undefined) throw unknownMethod(method)
      // A call from a server has been forwarded to the leader, and is not forwarded a second time. The exception is a
      // starting server's own announcement, which it sends to any other server before it knows the leader.
      const isForwarded = context.peer?.role === "server" && !isOwnAnnouncement(name, params, context.peer)
      if (isForwarded && METHODS[name].decidedBy === "leader" && !cluster.isLeader()) throw notLeader(method)
      const target = isForwarded ? cluster.withoutForwarding : cluster
      if (name === "proveToken") return cluster.proveToken({ ...parseParams(name, params), binding: context.binding })
      if (name === "join") {
        const request = parseParams(name, params)
        return isForwarded ? target.join(request) : acceptJoin(cluster, request, context)
      }
      const peer = await admittedPeerAfterCatchUp(cluster, context)
      const answer = runAuthorised(cluster, { name, params: parseParams(name, params), peer }, async (allowed) =>
        name === "sourceAddress" ? { address: sourceOf(context) } : execute(target, name, allowed, peer),
      )
      // A stalled server has no changes for its clients. The heartbeat counts, and the error makes the client move on.
      if (name === "announceNode" && peer.role === "client" && cluster.isStalled()) {
        await answer
        throw serverStalled()
      }
      // The changes to the cluster state that the pacer holds back for the caller are sent before the answer. The
      // exception is `reportProgrammed`: a report acknowledges a batch, and answering it with the next batch would undo
      // the pacing.
      return name === "reportProgrammed" ? answer : answer.finally(() => cluster.pacer.flush(peer.nodeId))
    },
    subscribe: (method, params, context, publisher) => {
      if (method !== FOLLOW_METHOD) throw unknownMethod(method)
      const parsed = followParamsSchema.safeParse(params)
      if (!parsed.success) throw paramsInvalid(method, parsed.error.issues[0]?.message)
      const publish = (peer: PeerIdentity) => publishChanges(cluster, parsed.data, peer, publisher)
      // A known peer is served synchronously, so that the first batch is sent before `subscribe` returns.
      if (isCurrent(cluster, context)) return publish(admittedPeer(cluster, context))
      admittedPeerAfterCatchUp(cluster, context).then(publish, (error) => publisher.end(asOvlError(error)))
    },
  }
}

/** Handles a join on the server that the host has connected to. Source and binding are never taken from the host. */
function acceptJoin(cluster: LocalCluster, params: Params<"join">, context: CallContext) {
  return cluster.join({ ...params, source: sourceOf(context), binding: context.binding })
}

function sourceOf({ address }: CallContext): string | null {
  return address === undefined ? null : hostOf(address)
}

function isOwnAnnouncement(name: MethodName, params: unknown, { nodeId }: PeerIdentity): boolean {
  return name === "announceNode" && (params as { nodeId?: unknown } | null)?.nodeId === nodeId
}

type AnyParams = Params<MethodName>

async function execute(cluster: LocalCluster, name: MethodName, params: AnyParams, peer: PeerIdentity) {
  if (name === "reportsProgrammed") {
    for (const [nodeId, revision] of (params as Params<typeof name>).reports)
      if (cluster.isInCluster(nodeId)) cluster.reportProgrammed({ nodeId, revision })
    return null
  }
  if (name === "setSecureByDefault" && peer.role === "client" && !(params as Params<typeof name>).enabled) {
    // A client may not switch secure-by-default off. The call succeeds if the setting is off already, because it then
    // changes nothing.
    if (!cluster.isSecureByDefault()) return { revision: 0 }
    throw defaultStaysSecure(peer)
  }
  if (name === "createToken" && peer.role === "client") {
    // The token's creator is the node in the certificate, whatever the client claims.
    const { createdBy, ...spec } = params as Params<typeof name>
    return cluster.createToken({ ...spec, createdBy: { ...createdBy, nodeId: peer.nodeId, node: peer.name } })
  }
  if (name === "awaitProgrammed") return cluster[name]({ asker: peer.nodeId, ...(params as Params<typeof name>) })
  // The cast is safe: `METHODS` ties the schema that checked the parameters to the method of the same name.
  const answer = await (cluster[name] as (params: AnyParams) => unknown)(withAuthor(name, params, peer))
  return answer ?? null
}

/**
 * Sets the author's node of a client's change to the name in its certificate, whatever the client claims. A server's
 * call keeps its author, because the server may be forwarding another node's change.
 */
function withAuthor(name: MethodName, params: AnyParams, peer: PeerIdentity): AnyParams {
  if (peer.role !== "client" || !isRecordedCall(name) || params === null) return params
  return { ...params, author: { ...("author" in params && params.author), node: peer.name } }
}

/** Sends the stream of changes to one peer. The stream ends when the peer leaves the cluster. */
function publishChanges(cluster: LocalCluster, params: FollowParams, peer: PeerIdentity, publisher: Publisher): void {
  const removesPeer = (change: Change) =>
    change.type === "node" && change.id === peer.nodeId && change.value?.state !== "member"
  const sender = new BatchSender(cluster.clock, (message) => publisher.send(message))
  const send = (batch: ChangeBatch) => {
    // The peer's own removal is checked separately for a snapshot, which contains no change for a removed node.
    if (batch.snapshot && !cluster.isInCluster(peer.nodeId)) return publisher.end(notMember(peer.name))
    sender.push(batch, () => {
      if (batch.changes.some(removesPeer)) publisher.end(notMember(peer.name))
    })
  }
  publisher.onClose(() => sender.close())
  const subscription = cluster.follow(
    params.fromRevision,
    send,
    (error) => publisher.end(error),
    params.interest,
    params.position,
    peer.nodeId,
  )
  publisher.onClose(() => subscription.close())
}

/** Returns the peer's identity if the peer is a node of the cluster. Errors: forbidden, not_member. */
function admittedPeer(cluster: LocalCluster, { peer }: CallContext): PeerIdentity {
  if (!peer) throw certificateMissing()
  if (!cluster.isInCluster(peer.nodeId)) throw notMember(peer.name)
  return peer
}

/**
 * Works like `admittedPeer`, but first catches up if the peer is unknown: a node that has just joined through another
 * server may not be in this server's store yet.
 */
async function admittedPeerAfterCatchUp(cluster: LocalCluster, context: CallContext): Promise<PeerIdentity> {
  if (!isCurrent(cluster, context)) await cluster.barrier()
  return admittedPeer(cluster, context)
}

/** Whether this server's store is recent enough to authorise the peer. */
function isCurrent(cluster: LocalCluster, { peer }: CallContext): boolean {
  return peer === null || cluster.isInCluster(peer.nodeId)
}

function parseParams<N extends MethodName>(name: N, params: unknown): Params<N> {
  const parsed = METHODS[name].params.safeParse(params)
  if (parsed.success) return parsed.data as Params<N>
  const issue = parsed.error.issues[0]
  throw paramsInvalid(wireName(name), issue && `${issue.path.join(".")}: ${issue.message}`)
}

export function certificateMissing(): OvlError {
  return new OvlError("forbidden", "call: only nodes of the cluster may make it", {
    hint: "join the cluster first: ovl join",
  })
}

function defaultStaysSecure({ name }: PeerIdentity): OvlError {
  return new OvlError("forbidden", `node ${name}: a client may not switch --secure-by-default off`, {
    hint: "start this client without --no-secure-by-default; the option takes effect on a server",
  })
}

function serverStalled(): OvlError {
  return new OvlError("no_leader", "the connected server cannot follow the leader: its disk does not respond", {
    hint: "see `ovl status` on the servers",
  })
}

function notLeader(method: string): OvlError {
  return new OvlError("not_leader", `call ${method}: this server is not the leader`, {
    hint: "ovl raft ls shows the leader",
  })
}

function paramsInvalid(method: string, why = "malformed"): OvlError {
  return new OvlError("params_invalid", `call ${method}: ${why}`, { hint: SAME_VERSION })
}

export function unknownMethod(method: string): OvlError {
  return new OvlError("method_unknown", `call ${method}: unknown method`, { hint: SAME_VERSION })
}

const SAME_VERSION = "check that both nodes run the same version: ovl node ls"
