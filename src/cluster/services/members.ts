/**
 * Writes the records of service members: the check results that their nodes report, and whether a member or its node is
 * drained.
 */
import { notFound } from "../../model/lookup.ts"
import { recordKey } from "../../model/resources.ts"
import { memberId, type MemberRecord } from "../../model/services/service.ts"
import type { Store } from "../../store/store.ts"
import type { ClusterContext } from "../context.ts"
import { versionedNodeInCluster } from "../nodes/nodes.ts"
import { put, readRecord, versionedRecord, writeRecord } from "../records.ts"
import type { Answer, Params } from "../rpc/methods.ts"
import { type Decision, endpointLock, noChange, NODES_LOCK } from "../transactions.ts"

type MemberChange = Pick<MemberRecord, "serviceId" | "endpointId" | "result" | "draining" | "unreachable">

/**
 * Stores the check results of service members. A result is ignored if its service or endpoint is gone, or if the store
 * already has it.
 */
export function reportChecks(
  { store, transactions }: ClusterContext,
  reports: Params<"reportChecks">,
): Promise<Answer<"reportChecks">> {
  const locks = reports.map(({ endpointId }) => endpointLock(endpointId))
  return transactions.change(locks, () => decideChanges(store, reports))
}

/** Stops or resumes new connections to a service member. Errors: service_not_found, endpoint_not_found. */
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

/** Stops or resumes new connections to all service members on a node. Errors: node_not_found, not_member. */
export function drainNode(
  { store, transactions }: ClusterContext,
  { id, draining }: Params<"drainNode">,
): Promise<Answer<"drainNode">> {
  return transactions.change([NODES_LOCK], () => {
    const { node, unchanged } = versionedNodeInCluster(store, id)
    const wanted = { ...node, drained: draining || undefined }
    const operations = wanted.drained === node.drained ? [] : writeRecord("nodes", wanted, node)
    return { compare: [unchanged], operations, result: null }
  })
}

export function decideChanges(store: Store, changes: readonly MemberChange[]): Decision<null> {
  const decision: Decision<null> = noChange(null)
  for (const change of changes) {
    const endpoint = readRecord(store, "endpoints", change.endpointId)
    if (!endpoint || readRecord(store, "services", change.serviceId)?.networkId !== endpoint.networkId) continue
    const id = memberId(change.serviceId, endpoint.id)
    const { value: before, unchanged } = versionedRecord(store, "members", id)
    const member = { id, networkId: endpoint.networkId, nodeId: endpoint.nodeId, ...before, ...change }
    if (Bun.deepEquals(member, before)) continue
    decision.compare.push(
      unchanged,
      { key: recordKey("services", member.serviceId), exists: true },
      { key: recordKey("endpoints", endpoint.id), exists: true },
    )
    decision.operations.push(put(unchanged.key, member))
  }
  return decision
}
