/**
 * Serves the calls of other nodes. The certificate identifies the peer, the store says whether it is still a member, and
 * `access.ts` decides what it may call.
 */
import { asOvlError, OvlError } from "../../base/errors.ts"
import { type Change, type ChangeBatch, featureOf } from "../../model/catalog.ts"
import { creatorField } from "../../model/tokens.ts"
import { hostOf } from "../../transport/address.ts"
import type { CallContext, PeerHandler, PeerIdentity, Publisher } from "../../transport/peer.ts"
import type { LocalCluster } from "../local-cluster.ts"
import { notMember } from "../nodes/errors.ts"
import { runAuthorised } from "./access.ts"
import { BatchSender } from "./batch-messages.ts"
import { FOLLOW_METHOD, METHODS, type MethodName, methodNamed, type Params, wireName } from "./methods.ts"
import { type FollowParams, followParamsSchema } from "./schemas.ts"
import { FEATURES, type FeatureUse, knowsFeature } from "../../model/features.ts"
import { Timer } from "../../base/clock.ts"

/**
 * Errors besides those of the method: forbidden, node_limited, not_member (forbidden), params_invalid (usage),
 * method_unknown (not_found), not_leader (unavailable).
 */
export function clusterHandler(cluster: LocalCluster): PeerHandler {
  const outdated: OutdatedNodes = new Map()
  return {
    call: async (method, params, context) => {
      const name = methodNamed(method)
      if (name === undefined) throw unknownMethod(method)
      // A server forwards calls to the leader, and they are not forwarded a second time. A starting server announces
      // itself to any other server, before it knows the leader.
      const isForwarded = context.peer?.role === "server" && !isOwnAnnouncement(name, params, context.peer)
      if (isForwarded && METHODS[name].decidedBy === "leader" && !cluster.isLeader()) throw notLeader(method)
      const target = isForwarded ? cluster.withoutForwarding : cluster
      if (name === "join")
        return target.join({ ...parseParams(name, params), ...(!isForwarded && { source: sourceOf(context) }) })
      const peer = await currentMember(cluster, context)
      const use = outdated.get(peer.nodeId)
      if (use && !knowsFeature(versionOf(context), use.feature)) throw nodeTooOld(peer, use)
      const answer = runAuthorised(cluster, { name, params: parseParams(name, params), peer }, async (allowed) =>
        name === "sourceAddress" ? { address: sourceOf(context) } : execute(target, name, allowed, peer),
      )
      // A report acknowledges a batch; answering it with the next one would undo the pacing.
      return name === "reportProgrammed" ? answer : answer.finally(() => cluster.pacer.flush(peer.nodeId))
    },
    subscribe: (method, params, context, publisher) => {
      if (method !== FOLLOW_METHOD) throw unknownMethod(method)
      const parsed = followParamsSchema.safeParse(params)
      if (!parsed.success) throw paramsInvalid(method, parsed.error.issues[0]?.message)
      const publish = (peer: PeerIdentity) =>
        publishChanges(cluster, parsed.data, { ...peer, version: versionOf(context) }, publisher, outdated)
      // At once where possible, so that the first batch is sent before this returns.
      if (isCurrent(cluster, context)) return publish(member(cluster, context))
      currentMember(cluster, context).then(publish, (error) => publisher.end(asOvlError(error)))
    },
  }
}

/** Releases before 0.3 do not send theirs. */
export function versionOf({ version }: Pick<CallContext, "version">): string {
  return version ?? "0.2.0"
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
      if (cluster.isMember(nodeId)) cluster.reportProgrammed({ nodeId, revision })
    return null
  }
  if (name === "setSecureByDefault" && peer.role === "client" && !(params as Params<typeof name>).enabled) {
    // A client of version 0.2 repeats this call until it succeeds.
    if (!cluster.isSecureByDefault()) return { revision: 0 }
    throw defaultStaysSecure(peer)
  }
  if (name === "createToken" && peer.role === "client") {
    // The certificate names the creator, whatever the client says.
    const { createdBy, ...spec } = params as Params<typeof name>
    const creator = { ...createdBy, nodeId: peer.nodeId, node: peer.name }
    return cluster.createToken({ ...spec, ...creatorField(cluster.storedCatalog().nodes, creator) })
  }
  if (name === "awaitProgrammed") return cluster[name]({ asker: peer.nodeId, ...(params as Params<typeof name>) })
  // The table ties the schema that checked the parameters to the method of the same name.
  const answer = await (cluster[name] as (params: AnyParams) => unknown)(params)
  return answer ?? null
}

type Follower = PeerIdentity & { version: string }

/**
 * Nodes whose stream has ended before a record that they do not know, by id. Their calls are refused too, so that they
 * count as failed instead of working with an outdated catalog.
 */
type OutdatedNodes = Map<string, FeatureUse>

/** An older node subscribes again at once after each refusal. */
const REFUSAL_DELAY_MS = 2_000

/**
 * The stream of changes to one peer. It ends when the peer's membership does, and before a record that the peer
 * does not know: that happens to a node that was taken back to an older release.
 */
function publishChanges(
  cluster: LocalCluster,
  params: FollowParams,
  peer: Follower,
  publisher: Publisher,
  outdated: OutdatedNodes,
): void {
  const remaining = outdated.has(peer.nodeId) && cluster.featureUnknownTo(peer.version)
  if (remaining) {
    const refusal = new Timer(cluster.clock, () => publisher.end(nodeTooOld(peer, remaining)))
    refusal.set(REFUSAL_DELAY_MS)
    return publisher.onClose(() => refusal.close())
  }
  // The record is gone, but still among the changes since the node's revision. A snapshot skips them.
  const fromRevision = outdated.delete(peer.nodeId) ? 0 : params.fromRevision
  const endsMembership = (change: Change) =>
    change.type === "node" && change.id === peer.nodeId && change.value?.state !== "member"
  const encoding = knowsFeature(peer.version, "big_cluster") ? "packed" : "plain"
  const sender = new BatchSender(cluster.clock, (message) => publisher.send(message), encoding)
  const send = (batch: ChangeBatch) => {
    // A snapshot has no change for the removal.
    if (batch.snapshot && !cluster.isMember(peer.nodeId)) return publisher.end(notMember(peer.name))
    const unknown = batch.changes.map(featureOf).find((use) => use && !knowsFeature(peer.version, use.feature))
    if (unknown) {
      outdated.set(peer.nodeId, unknown)
      return publisher.end(nodeTooOld(peer, unknown))
    }
    sender.push(batch, () => {
      if (batch.changes.some(endsMembership)) publisher.end(notMember(peer.name))
    })
  }
  publisher.onClose(() => sender.close())
  const subscription = cluster.follow(
    fromRevision,
    send,
    (error) => publisher.end(error),
    params.interest,
    params.position,
    peer.nodeId,
  )
  publisher.onClose(() => subscription.close())
}

export function nodeTooOld({ name }: PeerIdentity, { feature, what }: FeatureUse): OvlError {
  const why = `the cluster has ${what}, which needs version ${FEATURES[feature]}`
  return new OvlError("nodes_too_old", `node ${name}: ${why}`, { hint: `upgrade ${name}` })
}

/** Errors: forbidden, not_member. */
function member(cluster: LocalCluster, { peer }: CallContext): PeerIdentity {
  if (!peer) throw certificateMissing()
  if (!cluster.isMember(peer.nodeId)) throw notMember(peer.name)
  return peer
}

/** A node that has just joined through another server may not be in this server's store yet. */
async function currentMember(cluster: LocalCluster, context: CallContext): Promise<PeerIdentity> {
  if (!isCurrent(cluster, context)) await cluster.barrier()
  return member(cluster, context)
}

/** Whether this server's store is recent enough to authorise the peer. */
function isCurrent(cluster: LocalCluster, { peer }: CallContext): boolean {
  return peer === null || cluster.isMember(peer.nodeId)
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
