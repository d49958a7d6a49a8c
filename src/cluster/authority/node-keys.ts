/**
 * The public key of each node, recorded at its first start. With the authority's key anyone can make a certificate for
 * any node, but not for this key.
 */
import { OvlError } from "../../base/errors.ts"
import { ROTATION_ID } from "../../model/authority.ts"
import { nodeKeyKey } from "../../model/keys.ts"
import type { NodeRecord } from "../../model/node.ts"
import { recordKey } from "../../model/resources.ts"
import type { Operation, Store } from "../../store/store.ts"
import { fingerprint } from "../../transport/tls/certificates.ts"
import { type ClusterContext, clusterRecord } from "../context.ts"
import { memberNode } from "../nodes/nodes.ts"
import { clusterAuthority } from "../nodes/tokens.ts"
import { put, read, readRecord, versionedRecord } from "../records.ts"
import type { Answer, Params } from "../rpc/methods.ts"
import { type Decision, NO_CHANGE, nodeKeyLock } from "../transactions.ts"

interface NodeKey {
  /** Null: a rotation has left the node out, and it may join again. */
  key: string | null
  /** As they were when the key was recorded. A node keeps its id and gets another key in a restore and when it joins again. */
  joinHash: string | null
  recoveryEpoch: number
  /** The last round of a rotation that the node has confirmed. */
  round: string | null
}

/** Undefined if there is none, or if the node has joined again since. */
export function nodeKeyOf(store: Store, node: NodeRecord): NodeKey | undefined {
  const stored = read<NodeKey>(store, nodeKeyKey(node.id))
  return stored?.joinHash === (node.joinHash ?? null) ? stored : undefined
}

/** Null also for a server whose key was recorded before a restore. */
export function recordedKey(store: Store, node: NodeRecord): string | null {
  const stored = nodeKeyOf(store, node)
  const isOutdated = node.role === "server" && stored?.recoveryEpoch !== clusterRecord(store).recoveryEpoch
  return isOutdated ? null : (stored?.key ?? null)
}

export function isLeftOut(store: Store, node: NodeRecord): boolean {
  return nodeKeyOf(store, node)?.key === null
}

/** Also after the node has joined again, until it reports its new key: the answer to that join may have been lost. */
export function mayJoinAgain(store: Store, nodeId: string): boolean {
  return read<NodeKey>(store, nodeKeyKey(nodeId))?.key === null
}

export function writeNodeKey(store: Store, node: NodeRecord, key: string | null, round: string | null): Operation {
  const { recoveryEpoch } = clusterRecord(store)
  return put(nodeKeyKey(node.id), { key, joinHash: node.joinHash ?? null, recoveryEpoch, round } satisfies NodeKey)
}

export async function reportKey(context: ClusterContext, params: Params<"reportKey">): Promise<Answer<"reportKey">> {
  const { store, transactions } = context
  // A node acts on the answer, so a deposed leader must not give it.
  await store.barrier()
  await transactions.run([nodeKeyLock(params.nodeId)], () => decideKey(store, params))
  const authority = fingerprint(clusterAuthority(store).certPem)
  return { authority, rotation: readRecord(store, "rotations", ROTATION_ID) ?? null }
}

function decideKey(store: Store, { nodeId, key, round }: Params<"reportKey">): Decision<null> {
  const { node, modRevision } = memberNode(store, nodeId)
  const { value: rotation, modRevision: ofRotation } = versionedRecord(store, "rotations", ROTATION_ID)
  const write = (confirmed: string | null): Decision<null> => ({
    compare: [
      { key: recordKey("nodes", nodeId), modRevision },
      { key: recordKey("rotations", ROTATION_ID), modRevision: ofRotation },
    ],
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
  // After the first step every server has checked the caller's key. It is the new one in the last step, or earlier if a
  // recovery has lost the beginning of that step.
  if (rotation.step === "pin" && stored.key !== key) throw keyDiffers(node)
  return write(round)
}

function keyDiffers({ name }: NodeRecord): OvlError {
  return new OvlError("node_key_differs", `node ${name}: the cluster has recorded another key than this node's`, {
    hint: `on another node: ovl authority rotate --without ${name}; then join this one again`,
  })
}
