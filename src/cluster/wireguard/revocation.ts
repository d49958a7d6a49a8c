/** Ends a WireGuard client without the help of its node, which may be down. */
import { OvlError } from "../../base/errors.ts"
import { isWireguardClient } from "../../model/endpoints/endpoint-kind.ts"
import { type ClusterContext, type ClusterRecord, clusterRecord, timestamp } from "../context.ts"
import { removal } from "../endpoints/removal.ts"
import { hasRoomFor, takeoverLocks, takeoverRecords } from "../endpoints/takeover.ts"
import { readRecord, writeRecord } from "../records.ts"
import type { Params } from "../rpc/methods.ts"
import { noChange } from "../transactions.ts"
import type { Records } from "../draft.ts"
import type { EndpointSpec } from "../rpc/schemas.ts"

/**
 * Removes the client's endpoint and records a takeover. Until the client's node acknowledges the takeover, the other
 * nodes drop the client's frames, and that node cannot report the endpoint again. Errors: forbidden.
 */
export async function revokeClient({ store, transactions, clock }: ClusterContext, { id, by }: Params<"revokeClient">) {
  await store.barrier()
  const existing = () => [readRecord(store, "endpoints", id)].filter((each) => each !== undefined)
  const { revision, result } = await transactions.run(takeoverLocks({ endpoints: existing() }), () => {
    const endpoints = existing()
    if (endpoints.length === 0) return noChange({ lacksTakeover: false })
    if (!endpoints.every(isWireguardClient)) throw new OvlError("forbidden", `endpoint ${id}: not a WireGuard client`)
    const { compare, operations } = removal(store, endpoints)
    const records = takeoverRecords(store, { endpoints, reservations: [], by }, timestamp(clock))
    // The limit on takeovers must not keep a lost client in the cluster.
    const lacksTakeover = !hasRoomFor(store, records)
    if (!lacksTakeover) operations.push(...writeRecord("takeovers", { ...records[0]!, isRevoked: true }))
    return { compare, operations, result: { lacksTakeover } }
  })
  return { revision, ...result }
}

/**
 * Refuses a WireGuard client that its node reports again after a restore with `--revoke-tokens`. The backup lacks such
 * a client, so the restore could not end it. Errors: forbidden.
 */
export function refuseRevokedClient(store: Records, id: string, spec: EndpointSpec): void {
  if (!spec.inUse || !isWireguardClient(spec) || !isOlderThanRevocation(clusterRecord(store), spec)) return
  if (readRecord(store, "endpoints", id) || readRecord(store, "takeovers", id)) return
  throw new OvlError("forbidden", `WireGuard client ${spec.name}: a restore with --revoke-tokens has revoked it`)
}

/**
 * Whether the client may have been attached before the last restore with `--revoke-tokens`. Until the next restore that
 * holds for every client, whatever the clocks say. Afterwards the times decide: a restore's epoch is its time in seconds.
 */
function isOlderThanRevocation(
  { revokedInEpoch, recoveryEpoch }: ClusterRecord,
  { inUseSince }: EndpointSpec,
): boolean {
  if (revokedInEpoch === undefined) return false
  if (revokedInEpoch === recoveryEpoch || inUseSince === undefined) return true
  return Math.floor(Date.parse(inUseSince) / 1_000) <= revokedInEpoch
}
