/** Ends a WireGuard client without the help of its node, which may be down. */
import { OvlError } from "../../base/errors.ts"
import { isWireguardClient } from "../../model/endpoints/endpoint-kind.ts"
import { type ClusterContext, timestamp } from "../context.ts"
import { removal } from "../endpoints/removal.ts"
import { hasRoomFor, takeoverLocks, takeoverRecords } from "../endpoints/takeover.ts"
import { readRecord, writeRecord } from "../records.ts"
import type { Params } from "../rpc/methods.ts"
import { NO_CHANGE } from "../transactions.ts"

/**
 * Removes the client's endpoint and records a takeover. Until the client's node acknowledges the takeover, the other
 * nodes drop the client's frames, and that node cannot report the endpoint again. Errors: forbidden.
 */
export async function revokeClient({ store, transactions, clock }: ClusterContext, { id, by }: Params<"revokeClient">) {
  await store.barrier()
  const existing = () => [readRecord(store, "endpoints", id)].filter((each) => each !== undefined)
  const { revision, result } = await transactions.run(takeoverLocks({ endpoints: existing() }), () => {
    const endpoints = existing()
    if (endpoints.length === 0) return { ...NO_CHANGE, result: { lacksTakeover: false } }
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
