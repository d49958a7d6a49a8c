/** Changes which tenants a node may access, for `ovl node update`. */
import { OvlError } from "../../base/errors.ts"
import * as keys from "../../model/store/keys.ts"
import { DEFAULT_TENANT } from "../../model/names.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { RESERVATIONS_PER_CALL_MAX } from "../../model/endpoints/reservation.ts"
import { mayServe } from "../../model/tenants/tenant.ts"
import type { Compare, Store } from "../../store/store.ts"
import type { ClusterContext } from "../context.ts"
import { removeEndpoints } from "../endpoints/endpoints.ts"
import { reserveAddresses } from "../endpoints/reservations.ts"
import { removeTakeovers } from "../endpoints/takeover.ts"
import { put, recordsByIndex, writeRecord } from "../records.ts"
import { removeAllEntries } from "../registry/stored-entries.ts"
import type { Answer, Params } from "../rpc/methods.ts"
import { storedTenants } from "../tenants/tenants.ts"
import { clusterStateRevision, type Decision, NO_CHANGE, noChange, NODES_LOCK } from "../transactions.ts"
import { claimOfKnownNode } from "./address-claims.ts"
import { limitedNode } from "./errors.ts"
import { nodeRecords } from "./node-records.ts"
import { versionedNodeInCluster, servesNetwork } from "./nodes.ts"
import { removeUnusedServerConfigs } from "../wireguard/server-configs.ts"

/**
 * Sets a node's tenants, then removes its records of other tenants. The access changes first, so that the node cannot
 * create again what the later commits remove. An interrupted call can be repeated. Errors: node_not_found,
 * tenant_not_found, not_member, server_not_limited.
 */
export async function setNodeAccess(
  context: ClusterContext,
  params: Params<"setNodeAccess">,
): Promise<Answer<"setNodeAccess">> {
  const { store, transactions } = context
  const { result: node } = await transactions.run([NODES_LOCK], () => decideAccess(store, params))
  const removedEndpoints = node.tenants ? await removeForeignRecords(context, node) : 0
  return { removedEndpoints, revision: clusterStateRevision(store) }
}

/**
 * Takes one tenant away from a limited node, which stays limited even if it has no tenant left. The node's records of
 * that tenant are removed later, with the tenant's networks.
 */
export async function withdrawTenant({ store, transactions }: ClusterContext, id: string, name: string): Promise<void> {
  await transactions.run<unknown>([NODES_LOCK], () => {
    const { state, tenants } = nodeRecords(store).get(id) ?? {}
    if (state !== "member" || !tenants) return NO_CHANGE
    const others = tenants.filter((each) => each !== name)
    return decideTenants(store, id, others)
  })
}

function decideAccess(store: Store, { id, tenants, by }: Params<"setNodeAccess">): Decision<NodeRecord> {
  // The calling node is checked again here, because it may have sent the call while it was being limited.
  const caller = versionedNodeInCluster(store, by)
  if (caller.node.tenants) throw limitedNode(caller.node.name, "change nodes")
  const decision = decideTenants(store, id, tenants)
  return { ...decision, compare: [...decision.compare, caller.unchanged] }
}

function decideTenants(store: Store, id: string, tenants: string[] | null): Decision<NodeRecord> {
  const { node: before, unchanged } = versionedNodeInCluster(store, id)
  const { tenants: _, ...admin } = before
  const wanted: NodeRecord = tenants ? { ...admin, tenants: storedTenants(store, tenants).names } : admin
  if (Bun.deepEquals(wanted.tenants, before.tenants)) return noChange(before)
  const existing = checkLimits(store, wanted)
  const { node, compare, operations } = claimOfKnownNode(store, before, wanted, false)
  return {
    compare: [unchanged, ...existing, ...compare],
    operations: [...operations, ...writeRecord("nodes", node, before), put(keys.nodeAccessKey(id), tenants)],
    result: node,
  }
}

/**
 * Checks that a node may be limited to the tenants in its record, and returns comparisons that hold while these tenants
 * exist. Call under NODES_LOCK before the record is written. Errors: server_not_limited (conflict), tenant_not_found.
 */
export function checkLimits(store: Store, node: NodeRecord): Compare[] {
  if (!node.tenants) return []
  if (node.role === "server")
    throw new OvlError("server_not_limited", `node ${node.name}: a server holds all records and cannot be limited`, {
      hint: "let it leave, and join it again as a client with a token of `ovl token create --limited`",
    })
  return storedTenants(store, node.tenants).compare
}

/**
 * Removes a limited node's endpoints, reservations, takeovers and registrations of tenants that it does not serve.
 * Resolves with the number of removed endpoints.
 */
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
  await removeUnusedServerConfigs(context)
  if (!mayServe(node, DEFAULT_TENANT)) await removeAllEntries(context, node)
  return endpoints.length
}
