/**
 * Disaster recovery after the loss of the majority: this server continues as the only one. The order makes each step safe
 * against interruption: first this node's recovery epoch is incremented, so that the former servers cannot connect to it
 * any more; then it becomes the only Raft member; then the epoch is recorded in the store and the other memberships end.
 */
import { type Identity, saveIdentity } from "../../agent/host/identity.ts"
import { OvlError } from "../../base/errors.ts"
import type { RecoveryPreview } from "../../model/raft.ts"
import type { LocalCluster } from "../../cluster/local-cluster.ts"
import type { Replication } from "../../store/replication.ts"

export interface RecoveryContext {
  identity: Identity
  dataDir: string
  cluster: Pick<LocalCluster, "recoveryPreview" | "completeRecovery">
  replication: Pick<Replication, "status" | "recoverAlone">
  /** Called when the epoch has changed. Connections opened with the previous one must be closed. */
  onEpoch(epoch: number): void
}

/**
 * Rejects with `quorum_not_lost` (conflict) while a leader is known, and with the errors of the store. After an
 * interruption, repeating the call completes the recovery.
 */
export async function recoverAlone({
  identity,
  dataDir,
  cluster,
  replication,
  onEpoch,
}: RecoveryContext): Promise<RecoveryPreview> {
  const { leader, self } = replication.status()
  if (leader !== null && !isUnfinished({ identity, cluster })) throw quorumNotLost(leader === self)
  const preview = cluster.recoveryPreview()
  const before = identity.recoveryEpoch
  const epoch = Math.max(before, preview.recoveryEpoch + 1)
  const setEpoch = (to: number) => {
    identity.recoveryEpoch = to
    saveIdentity(dataDir, identity)
    onEpoch(to)
  }
  if (epoch !== before) setEpoch(epoch)
  try {
    if (leader === null) await replication.recoverAlone()
  } catch (thrown) {
    if (epoch !== before) setEpoch(before)
    throw thrown
  }
  await cluster.completeRecovery(epoch)
  return { ...preview, recovered: true }
}

/**
 * Completes a recovery that was interrupted after this server had become the only member. Called at the start and whenever
 * this server becomes leader. Idempotent.
 */
export async function finishRecovery({
  identity,
  cluster,
  replication,
}: Omit<RecoveryContext, "onEpoch" | "dataDir">): Promise<void> {
  const { role, members } = replication.status()
  const isOnlyMember = role === "leader" && members.length === 1
  if (isOnlyMember && isUnfinished({ identity, cluster })) await cluster.completeRecovery(identity.recoveryEpoch)
}

/** Whether a recovery was started and not completed: the node's own epoch is higher than the recorded one. */
export function isUnfinished({ identity, cluster }: Pick<RecoveryContext, "identity" | "cluster">): boolean {
  return identity.recoveryEpoch > cluster.recoveryPreview().recoveryEpoch
}

/** Errors: `store_external` (conflict) on a server whose store is in etcd. */
export function requireEmbeddedStore({ store }: Identity): void {
  if (store === undefined) return
  throw new OvlError("store_external", `cannot recover: the store is ${store}, and the servers need no quorum`, {
    hint: "one server continues as soon as etcd works; `ovl raft rm NAME` removes those that are lost",
  })
}

export function supersededError(refusal: OvlError): OvlError {
  return new OvlError("superseded", `cannot recover: the cluster continues without this server: ${refusal.message}`, {
    hint: "run `ovl down --all`, then `ovl join --server` with a new token",
  })
}

function quorumNotLost(self: boolean): OvlError {
  return new OvlError(
    "quorum_not_lost",
    `cannot recover: ${self ? "this server is the leader" : "there is a leader"}: the majority is not lost`,
    {
      hint: "remove a single lost server with `ovl raft rm`; `ovl raft ls` shows all servers",
    },
  )
}
