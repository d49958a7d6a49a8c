/**
 * The transactions that replace the certificate authority. The new authority's key is created only when no server
 * accepts a forged certificate any more, because from then on every server has that key.
 */
import { OvlError } from "../../base/errors.ts"
import { NODE_CERTIFICATE_DAYS } from "../../base/limits.ts"
import { randomHex } from "../../base/random.ts"
import { ROTATION_ID, type RotationRecord } from "../../model/nodes/authority.ts"
import { AUTHORITY_KEY, NEXT_AUTHORITY_KEY } from "../../model/store/keys.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { recordKey, recordsPrefix } from "../../model/resources.ts"
import type { Operation, Store } from "../../store/store.ts"
import { type Authority, createAuthority, fingerprint, signRequest } from "../../transport/tls/certificates.ts"
import type { ClusterContext } from "../context.ts"
import type { Heartbeats } from "../nodes/heartbeat.ts"
import { nodesInCluster } from "../nodes/node-records.ts"
import { nodeInCluster } from "../nodes/nodes.ts"
import { clusterAuthority, validTokens } from "../nodes/tokens.ts"
import { put, read, readRecord, remove, versionedRecord } from "../records.ts"
import type { Answer, Params } from "../rpc/methods.ts"
import { type Decision, NO_CHANGE, noChange, NODES_LOCK, TOKENS_LOCK } from "../transactions.ts"
import { ROLL_CALL_MS } from "./methods.ts"
import { isLeftOut, nodeKeyOf, recordedKey, writeNodeKey } from "./node-keys.ts"

const ROTATION_KEY = recordKey("rotations", ROTATION_ID)
/** The locks of a rotation. A join or the creation of a token holds one of them, and is refused during a rotation. */
const LOCKS = [NODES_LOCK, TOKENS_LOCK]

export async function rotateAuthority(
  context: ClusterContext,
  heartbeats: Pick<Heartbeats, "silentAmong">,
  { without, dryRun }: Params<"rotateAuthority">,
): Promise<Answer<"rotateAuthority">> {
  const { store, transactions, log } = context
  await store.barrier()
  const { staying } = divideNodes(context, without)
  // The nodes must show by a fresh heartbeat that they run: a lease outlasts its node by many seconds, and a rotation
  // that has begun cannot be taken back.
  const ids = readRecord(store, "rotations", ROTATION_ID) ? [] : staying.map(({ id }) => id)
  const silent = await heartbeats.silentAmong(ids, ROLL_CALL_MS)
  const { result } = await transactions.run(LOCKS, () => {
    const decision = decideStart(context, without, silent)
    return dryRun ? { ...decision, operations: [] } : decision
  })
  if (!dryRun)
    log.warn("replacing the certificate authority", { tokensEnded: result.tokens, nodesLeftOut: without.length })
  return result
}

/**
 * Divides the nodes into those that take part in the rotation and those that are left out. Errors: node_not_found,
 * not_member, rotation_refused.
 */
function divideNodes({ store, replication, etcd }: ClusterContext, without: readonly string[]) {
  const leaving = without.map((id) => nodeInCluster(store, id))
  const isRunning = readRecord(store, "rotations", ROTATION_ID) !== undefined
  const staying = (isRunning ? participants(store) : nodesInCluster(store)).filter(({ id }) => !without.includes(id))
  const { self, members } = replication.status()
  const leader = leaving.find(({ id }) => id === self)
  if (leader) throw refused(`${leader.name} is the leader`, "let another server lead first: ovl raft transfer")
  const voters = members.filter(({ voter }) => voter)
  const remaining = voters.filter(({ nodeId }) => staying.some(({ id }) => id === nodeId))
  if (!etcd && 2 * remaining.length <= voters.length)
    throw refused(
      "the remaining servers are no majority",
      "leave out fewer, or first remove servers for good, with their endpoints: `ovl raft rm NAME`",
    )
  return { staying, leaving }
}

function decideStart(
  context: ClusterContext,
  without: readonly string[],
  silent: ReadonlySet<string>,
): Decision<Answer<"rotateAuthority">> {
  const { store, clock, random } = context
  const { staying, leaving } = divideNodes(context, without)
  const { value: running, unchanged } = versionedRecord(store, "rotations", ROTATION_ID)
  if (running && leaving.every((node) => isLeftOut(store, node))) return noChange({ tokens: 0, from: running.from })
  const absent = running ? [] : staying.filter((node) => silent.has(node.id) || recordedKey(store, node) === null)
  if (absent.length > 0) throw nodesAbsent(absent, leaving)
  const servers = staying.filter(({ role }) => role === "server")
  const keyOf = (node: NodeRecord) => running?.serverKeys[node.id] ?? recordedKey(store, node)!
  const rotation: RotationRecord = {
    id: ROTATION_ID,
    step: "pin",
    from: fingerprint(clusterAuthority(store).certPem),
    ...running,
    round: randomHex(random, 16),
    serverKeys: Object.fromEntries(servers.map((node) => [node.id, keyOf(node)])),
  }
  const operations: Operation[] = [
    put(ROTATION_KEY, rotation),
    ...leaving.map((node) => writeNodeKey(store, node, null, null)),
    { op: "deletePrefix", prefix: recordsPrefix("tokens") },
  ]
  return {
    compare: [unchanged],
    operations,
    result: { tokens: validTokens(store, clock.now()).length, from: rotation.from },
  }
}

function nodesAbsent(absent: readonly NodeRecord[], leaving: readonly NodeRecord[]): OvlError {
  const options = namesOf([...leaving, ...absent]).map((name) => `--without ${name}`)
  return refused(
    `nodes do not respond: ${namesOf(absent).join(", ")}`,
    `start their daemons; remove those that are lost; or leave them out, to join again later: ovl authority rotate ${options.join(" ")}`,
  )
}

function refused(why: string, hint: string): OvlError {
  return new OvlError("rotation_refused", `cannot replace the authority: ${why}`, { hint })
}

function namesOf(nodes: readonly NodeRecord[]): string[] {
  return nodes.map(({ name }) => name).sort()
}

function participants(store: Store): NodeRecord[] {
  return nodesInCluster(store).filter((node) => !isLeftOut(store, node))
}

function waitingNodes(store: Store, { round }: RotationRecord): NodeRecord[] {
  return participants(store).filter((node) => nodeKeyOf(store, node)?.round !== round)
}

export async function rotationProgress({ store, etcd }: ClusterContext): Promise<Answer<"rotationProgress">> {
  await store.barrier()
  const rotation = readRecord(store, "rotations", ROTATION_ID)
  return {
    authority: fingerprint(clusterAuthority(store).certPem),
    nodes: namesOf(participants(store)),
    without: namesOf(nodesInCluster(store).filter((node) => isLeftOut(store, node))),
    waiting: rotation ? waitingNodes(store, rotation).map(({ id }) => id) : null,
    ...(etcd && { store: etcd.url }),
  }
}

/** Ends the rotation's current step if every node has confirmed that step. */
export async function advanceRotation(context: ClusterContext): Promise<void> {
  const { result: ended } = await context.transactions.run(LOCKS, () => decideNextStep(context))
  if (ended)
    context.log.info(ended === "use" ? "certificate authority replaced" : "rotation continues", { after: ended })
}

async function decideNextStep({ store, random }: ClusterContext): Promise<Decision<RotationRecord["step"] | null>> {
  const { value: rotation, unchanged } = versionedRecord(store, "rotations", ROTATION_ID)
  if (!rotation || waitingNodes(store, rotation).length > 0) return NO_CHANGE
  const decided = (...operations: Operation[]) => ({
    compare: [unchanged],
    operations,
    result: rotation.step,
  })
  const changed = (fields: Partial<RotationRecord>) =>
    put(ROTATION_KEY, { ...rotation, ...fields, round: randomHex(random, 16) })
  if (rotation.step === "trust") return decided(changed({ step: "use" }))
  if (rotation.step === "use")
    return decided(
      put(AUTHORITY_KEY, read(store, NEXT_AUTHORITY_KEY)),
      remove(NEXT_AUTHORITY_KEY),
      remove(ROTATION_KEY),
    )
  const next = await createAuthority()
  return decided(put(NEXT_AUTHORITY_KEY, next), changed({ step: "trust", to: fingerprint(next.certPem) }))
}

/**
 * Signs a node's certificate with the new authority. The server that accepted the caller's connection has already
 * compared the caller's key with the recorded key.
 */
export async function renewCertificate(
  { store }: ClusterContext,
  { nodeId, csrPem }: Params<"renewCertificate">,
): Promise<Answer<"renewCertificate">> {
  await store.barrier()
  const node = nodeInCluster(store, nodeId)
  const next = read<Authority>(store, NEXT_AUTHORITY_KEY)
  if (!next || isLeftOut(store, node))
    throw new OvlError("rotation_refused", `node ${node.name}: no new certificate is due`, { hint: "see ovl status" })
  const subject = { nodeId, name: node.name, role: node.role, days: NODE_CERTIFICATE_DAYS }
  return { certPem: await signRequest(next, csrPem, subject), caPem: next.certPem }
}
