/**
 * Disaster recovery after the loss of the majority: this server continues as the only server. The order makes each step
 * safe against interruption. First this node's recovery epoch is incremented, so that the former servers cannot connect
 * to it any more. Then it becomes the only Raft voter. Then the epoch is recorded in the store and the other servers
 * are removed.
 */
import { type Identity, saveIdentity } from "../../agent/host/identity.ts"
import { EXCLUSION_CODES, rejoinHint } from "../../agent/status/server-problems.ts"
import { OvlError } from "../../base/errors.ts"
import { dataDisk } from "../../linux/files/disk-thread.ts"
import { joinCommand } from "../../linux/host/installed-service.ts"
import type { RecoveryPreview } from "../../model/store/raft.ts"
import { isSuperseded } from "../../model/store/recovery.ts"
import { HistoryRefusal } from "../../transport/session/session-errors.ts"
import type { LocalCluster } from "../../cluster/local-cluster.ts"
import type { Replication } from "../../store/replication.ts"

export interface RecoveryContext {
  identity: Identity
  dataDir: string
  cluster: Pick<LocalCluster, "recoveryPreview" | "completeRecovery">
  replication: Pick<Replication, "status" | "recoverAlone">
  /** Called when the recovery epoch has changed. It must close the connections opened with the previous epoch. */
  onEpoch(epoch: number): void
}

/**
 * Makes this server the cluster's only server. Rejects with `quorum_not_lost` (conflict) while a leader is known, and
 * with the errors of the store. After an interruption, repeating the call completes the recovery.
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
    if (identity.recoveryEpoch !== to) {
      identity.recoveryEpoch = to
      onEpoch(to)
    }
    saveIdentity(dataDir, identity)
  }
  try {
    // Other servers stop when they learn the new epoch, so it is on disk before this server uses it.
    if (epoch !== before) saveIdentity(dataDir, { ...identity, recoveryEpoch: epoch })
    await dataDisk.commit()
    if (epoch !== before) setEpoch(epoch)
    await dataDisk.commit()
    if (leader === null) await replication.recoverAlone()
  } catch (thrown) {
    if (epoch !== before) setEpoch(before)
    throw thrown
  }
  await cluster.completeRecovery(epoch)
  return { ...preview, recovered: true }
}

/**
 * Completes a recovery that was interrupted after this server had become the only server. Called at the start and
 * whenever this server becomes leader. Idempotent.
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

/** Throws `store_external` (conflict) on a server whose store is in etcd. */
export function requireEmbeddedStore({ store }: Identity): void {
  if (store === undefined) return
  throw new OvlError("store_external", `cannot recover: the store is ${store}, and the servers need no quorum`, {
    hint: "one server continues as soon as etcd works; `ovl raft rm NAME` removes those that are lost, with their endpoints",
  })
}

/** Throws `superseded` (conflict) on a server that a later recovery has stopped. */
export function requireServing({ supersededBy }: Identity): void {
  if (supersededBy === undefined) return
  const { name, address } = supersededBy
  throw new OvlError("superseded", `cannot recover: the cluster was already recovered on ${name} (${address})`, {
    hint: `${rejoinHint({ tokenOn: name, joinOn: "this host", address })}; if ${name} is lost too: \`ovl backup save --stale FILE\` here, then restore that file`,
  })
}

/**
 * Whether another server's refusal shows that the cluster continues without this server. A refusal from a server that
 * is itself behind or superseded does not.
 */
export function excludesNode(refusal: OvlError, ownEpoch: number): boolean {
  if (!(refusal instanceof HistoryRefusal)) return EXCLUSION_CODES.has(refusal.code)
  const { history } = refusal
  return history.recoveryEpoch >= ownEpoch && !isSuperseded(history)
}

export function supersededError(refusal: OvlError): OvlError {
  return new OvlError("superseded", `cannot recover: the cluster continues without this server: ${refusal.message}`, {
    hint:
      refusal.code === "not_member"
        ? `\`ovl down --all\` stops the workloads here and deletes this node's data; then \`${joinCommand()} --server\` with a new token`
        : rejoinHint({ tokenOn: "a server of that cluster", joinOn: "this host", address: "SERVER" }),
  })
}

function quorumNotLost(self: boolean): OvlError {
  return new OvlError(
    "quorum_not_lost",
    `cannot recover: ${self ? "this server is the leader" : "there is a leader"}: the majority is not lost`,
    {
      hint: "`ovl raft rm` removes a single lost server with its endpoints; `ovl raft ls` shows all servers",
    },
  )
}
