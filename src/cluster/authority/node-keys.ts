/**
 * The public key of each node, recorded at the node's first start. Whoever has the authority's key can forge a
 * certificate for any node, but cannot use it with the node's recorded key.
 */
import { OvlError } from "../../base/errors.ts"
import { ROTATION_ID } from "../../model/nodes/authority.ts"
import { nodeKeyKey } from "../../model/store/keys.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import type { Operation, Store } from "../../store/store.ts"
import { fingerprint } from "../../transport/tls/certificates.ts"
import { type ClusterContext, clusterRecord } from "../context.ts"
import { versionedNodeInCluster } from "../nodes/nodes.ts"
import { clusterAuthority } from "../nodes/tokens.ts"
import { put, read, readRecord, versionedRecord } from "../records.ts"
import type { Answer, Params } from "../rpc/methods.ts"
import { type Decision, NO_CHANGE, nodeKeyLock } from "../transactions.ts"

interface NodeKey {
  /**
   * The hash of the node's public key. It is null if a rotation has left the node out; the node may then join again.
   */
  key: string | null
  /**
   * The node's `joinHash` and the cluster's `recoveryEpoch` when the key was recorded. They reveal an outdated key:
   * after a restore or a second join, a node keeps its id but gets another key.
   */
  joinHash: string | null
  recoveryEpoch: number
  /** The random id of the last step of an authority rotation that the node has confirmed. */
  round: string | null
}

/** Returns the node's key record. Returns undefined if no key is recorded, or if the node has joined again since. */
export function nodeKeyOf(store: Store, node: NodeRecord): NodeKey | undefined {
  const stored = read<NodeKey>(store, nodeKeyKey(node.id))
  return stored?.joinHash === (node.joinHash ?? null) ? stored : undefined
}

/**
 * Returns the hash of the node's recorded key, or null. A server's key that was recorded before a restore gives null.
 */
export function recordedKey(store: Store, node: NodeRecord): string | null {
  const stored = nodeKeyOf(store, node)
  const isOutdated = node.role === "server" && stored?.recoveryEpoch !== clusterRecord(store).recoveryEpoch
  return isOutdated ? null : (stored?.key ?? null)
}

export function isLeftOut(store: Store, node: NodeRecord): boolean {
  return nodeKeyOf(store, node)?.key === null
}

/**
 * Whether a rotation has left the node out, so that it may join again. This stays true after the new join until the
 * node reports its new key, because the answer to that join may have been lost.
 */
export function mayJoinAgain(store: Store, nodeId: string): boolean {
  return read<NodeKey>(store, nodeKeyKey(nodeId))?.key === null
}

export function writeNodeKey(store: Store, node: NodeRecord, key: string | null, round: string | null): Operation {
  const { recoveryEpoch } = clusterRecord(store)
  return put(nodeKeyKey(node.id), { key, joinHash: node.joinHash ?? null, recoveryEpoch, round } satisfies NodeKey)
}

export async function reportKey(context: ClusterContext, params: Params<"reportKey">): Promise<Answer<"reportKey">> {
  const { store, transactions } = context
  // The barrier keeps a deposed leader from answering, because the node acts on the answer.
  await store.barrier()
  await transactions.run([nodeKeyLock(params.nodeId)], () => decideKey(store, params))
  const authority = fingerprint(clusterAuthority(store).certPem)
  return { authority, rotation: readRecord(store, "rotations", ROTATION_ID) ?? null }
}

function decideKey(store: Store, { nodeId, key, round }: Params<"reportKey">): Decision<null> {
  const { node, unchanged } = versionedNodeInCluster(store, nodeId)
  const { value: rotation, unchanged: sameRotation } = versionedRecord(store, "rotations", ROTATION_ID)
  const write = (confirmed: string | null): Decision<null> => ({
    compare: [unchanged, sameRotation],
    operations: [writeNodeKey(store, node, key, confirmed)],
    result: null,
  })
  if (!rotation) {
    const recorded = recordedKey(store, node)
    if (recorded !== null && recorded !== key) throw keyDiffers(node)
    return recorded === null ? write(null) : NO_CHANGE
  }
  const stored = nodeKeyOf(store, node)
  if (!stored?.key || round !== rotation.round || round === stored.round) return NO_CHANGE
  // Only the rotation's step `pin` compares the reported key with the recorded key, because in later steps every server
  // has already checked the caller's key. The reported key is the node's new key in the last step, or earlier if a
  // recovery has lost the start of that step.
  if (rotation.step === "pin" && stored.key !== key) throw keyDiffers(node)
  return write(round)
}

function keyDiffers({ name }: NodeRecord): OvlError {
  return new OvlError("node_key_differs", `node ${name}: the cluster has recorded another key than this node's`, {
    hint: `on another node: ovl authority rotate --without ${name}; then join this one again`,
  })
}
