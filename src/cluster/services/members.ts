/** Writes the records of members: the results that their nodes report, and whether they are drained. */
import { notFound } from "../../model/lookup.ts"
import { recordKey } from "../../model/resources.ts"
import { memberId, type MemberRecord } from "../../model/services/service.ts"
import type { Store } from "../../store/store.ts"
import type { ClusterContext } from "../context.ts"
import { put, readRecord, versionedRecord } from "../records.ts"
import type { Answer, Params } from "../rpc/methods.ts"
import { type Decision, endpointLock } from "../transactions.ts"

type MemberChange = Pick<MemberRecord, "serviceId" | "endpointId" | "result" | "draining" | "unreachable">

/** Results for a service or an endpoint that is gone are ignored, as are those that the store has. */
export function reportChecks(
  { store, transactions }: ClusterContext,
  reports: Params<"reportChecks">,
): Promise<Answer<"reportChecks">> {
  const locks = [...new Set(reports.map(({ endpointId }) => endpointLock(endpointId)))]
  return transactions.change(locks, () => decideChanges(store, reports))
}

/** Errors: service_not_found, endpoint_not_found. */
export function drainMember(
  { store, transactions }: ClusterContext,
  { serviceId, endpointId, draining }: Params<"drainMember">,
): Promise<Answer<"drainMember">> {
  return transactions.change([endpointLock(endpointId)], () => {
    if (!store.get(recordKey("services", serviceId))) throw notFound("service", serviceId)
    if (!store.get(recordKey("endpoints", endpointId))) throw notFound("endpoint", endpointId)
    return decideChanges(store, [{ serviceId, endpointId, draining: draining || undefined }])
  })
}

export function decideChanges(store: Store, changes: readonly MemberChange[]): Decision<null> {
  const decision: Decision<null> = { compare: [], operations: [], result: null }
  for (const change of changes) {
    const endpoint = readRecord(store, "endpoints", change.endpointId)
    if (!endpoint || readRecord(store, "services", change.serviceId)?.networkId !== endpoint.networkId) continue
    const id = memberId(change.serviceId, endpoint.id)
    const { value: before, modRevision } = versionedRecord(store, "members", id)
    const member = { id, networkId: endpoint.networkId, nodeId: endpoint.nodeId, ...before, ...change }
    if (Bun.deepEquals(member, before)) continue
    const key = recordKey("members", id)
    decision.compare.push(
      { key, modRevision },
      { key: recordKey("services", member.serviceId), exists: true },
      { key: recordKey("endpoints", endpoint.id), exists: true },
    )
    decision.operations.push(put(key, member))
  }
  return decision
}
