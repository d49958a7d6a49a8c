/** Narrows or widens a member: `ovl node update`. */
import { OvlError } from "../../base/errors.ts"
import { type FeatureUse, requireFeature } from "../../model/features.ts"
import * as keys from "../../model/keys.ts"
import { DEFAULT_TENANT } from "../../model/names.ts"
import type { NodeRecord } from "../../model/node.ts"
import { RESERVATIONS_PER_CALL_MAX } from "../../model/reservation.ts"
import { recordKey, recordsPrefix } from "../../model/resources.ts"
import { mayServe } from "../../model/tenant.ts"
import type { Compare, Store } from "../../store/store.ts"
import type { ClusterContext } from "../context.ts"
import { removeEndpoints } from "../endpoints/endpoints.ts"
import { reserveAddresses } from "../endpoints/reservations.ts"
import { removeTakeovers } from "../endpoints/takeover.ts"
import { put, recordsByIndex, writeRecord } from "../records.ts"
import { removeAllEntries } from "../registry/stored-entries.ts"
import type { Answer, Params } from "../rpc/methods.ts"
import { storedTenants } from "../tenants/tenants.ts"
import { catalogRevision, type Decision, NO_CHANGE, NODES_LOCK } from "../transactions.ts"
import { claimOfMember } from "./address-claims.ts"
import { limitedNode } from "./errors.ts"
import { nodeRecords } from "./node-records.ts"
import { memberNode, servesNetwork } from "./nodes.ts"

/**
 * The access changes first, so that the node cannot create again what the later commits remove. A call that was cut off
 * can be repeated. Errors: node_not_found, tenant_not_found, not_member, server_not_limited, nodes_too_old.
 */
export async function setNodeAccess(
  context: ClusterContext,
  params: Params<"setNodeAccess">,
): Promise<Answer<"setNodeAccess">> {
  const { store, transactions } = context
  const { result: node } = await transactions.run([NODES_LOCK], () => decideAccess(store, params))
  const removedEndpoints = node.tenants ? await removeForeignRecords(context, node) : 0
  return { removedEndpoints, revision: catalogRevision(store) }
}

/** Takes one tenant from a limited member, which stays one even without any. Its records go with the tenant's networks. */
export async function withdrawTenant({ store, transactions }: ClusterContext, id: string, name: string): Promise<void> {
  await transactions.run<unknown>([NODES_LOCK], () => {
    const { state, tenants } = nodeRecords(store).get(id) ?? {}
    if (state !== "member" || !tenants) return NO_CHANGE
    const others = tenants.filter((each) => each !== name)
    return decideTenants(store, id, others)
  })
}

function decideAccess(store: Store, { id, tenants, by }: Params<"setNodeAccess">): Decision<NodeRecord> {
  // It may have sent the call while it was being narrowed.
  const caller = memberNode(store, by)
  if (caller.node.tenants) throw limitedNode(caller.node.name, "change nodes")
  const decision = decideTenants(store, id, tenants)
  return {
    ...decision,
    compare: [...decision.compare, { key: recordKey("nodes", by), modRevision: caller.modRevision }],
  }
}

function decideTenants(store: Store, id: string, tenants: string[] | null): Decision<NodeRecord> {
  const { node: before, modRevision } = memberNode(store, id)
  const { tenants: _, ...admin } = before
  const wanted: NodeRecord = tenants ? { ...admin, tenants: storedTenants(store, tenants).names } : admin
  if (Bun.deepEquals(wanted.tenants, before.tenants)) return { compare: [], operations: [], result: before }
  const existing = checkLimits(store, wanted)
  const { node, compare, operations } = claimOfMember(store, before, wanted, false)
  return {
    compare: [{ key: recordKey("nodes", id), modRevision }, ...existing, ...compare],
    operations: [...operations, ...writeRecord("nodes", node, before), put(keys.nodeAccessKey(id), tenants)],
    result: node,
  }
}

/**
 * Call under NODES_LOCK before a node's record gets its tenants. The result holds while they exist. Errors:
 * server_not_limited, nodes_too_old (conflict), tenant_not_found.
 */
export function checkLimits(store: Store, node: NodeRecord): Compare[] {
  if (!node.tenants) return []
  if (node.role === "server")
    throw new OvlError("server_not_limited", `node ${node.name}: a server holds all records and cannot be limited`, {
      hint: "let it leave, and join it again as a client with a token of `ovl token create --limited`",
    })
  requireFeature({ nodes: new Map(nodeRecords(store)).set(node.id, node) }, "tenants", "a limited node")
  return storedTenants(store, node.tenants).compare
}

/** Resolves with the number of endpoints among them. */
async function removeForeignRecords(context: ClusterContext, node: NodeRecord): Promise<number> {
  const { store } = context
  const isForeign = ({ networkId }: { networkId: string }) => !servesNetwork(store, node.id, networkId)
  const foreignIds = (plural: "endpoints" | "reservations", prefix: string) =>
    [...recordsByIndex(store, plural, prefix)].filter(isForeign).map(({ id }) => id)
  const endpoints = foreignIds("endpoints", keys.nodeEndpointsPrefix(node.id))
  await removeEndpoints(context, endpoints)
  const reservations = foreignIds("reservations", keys.nodeReservationsPrefix(node.id))
  while (reservations.length > 0) {
    const remove = reservations.splice(0, RESERVATIONS_PER_CALL_MAX)
    await reserveAddresses(context, { nodeId: node.id, add: [], remove, list: false })
  }
  await removeTakeovers(context, node.id, isForeign)
  if (!mayServe(node, DEFAULT_TENANT)) await removeAllEntries(context, node)
  return endpoints.length
}

export const TENANTS_IN_USE: FeatureUse = { feature: "tenants", what: "a tenant or a limited node" }

/** Whether the cluster has a tenant or a limited member. An older node would ignore both. */
export function usesTenants(store: Store): boolean {
  const hasTenant = store.range(recordsPrefix("tenants"), { limit: 1 }).entries.length > 0
  return (
    hasTenant ||
    nodeRecords(store)
      .values()
      .some(({ state, tenants }) => state === "member" && tenants)
  )
}
