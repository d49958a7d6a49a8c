/** Node records: which nodes are in the cluster, and the facts that each node reports about itself. */
import { OvlError } from "../../base/errors.ts"
import { aliveKey } from "../../model/store/keys.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import type { Store } from "../../store/store.ts"
import { type ClusterContext, clusterRecord } from "../context.ts"
import { type Decision, NODES_LOCK, NO_CHANGE } from "../transactions.ts"
import { readRecord, type Unchanged, versionedRecord, writeRecord } from "../records.ts"
import type { Params } from "../rpc/methods.ts"
import { claimOfKnownNode } from "./address-claims.ts"
import { notMember } from "./errors.ts"
import { nodeRecords } from "./node-records.ts"
import { notFound } from "../../model/lookup.ts"
import type { Records } from "../draft.ts"
import { isAddress, parseIpv4Subnet } from "../../model/addresses/ip.ts"

/** Whether the node joined and has neither left nor been removed. Its certificate does not show that. */
export function isInCluster(store: Records, nodeId: string): boolean {
  return nodeRecords(store).get(nodeId)?.state === "member"
}

/** Whether the node is in the cluster and its lease has expired. */
export function hasFailed(store: Store, nodeId: string): boolean {
  return isInCluster(store, nodeId) && !store.get(aliveKey(nodeId))
}

/**
 * Returns the record of a node in the cluster, with its revision for a comparison. Errors: `node_not_found`;
 * `not_member` (forbidden) for a node that has left.
 */
export function versionedNodeInCluster(store: Store, id: string): { node: NodeRecord; unchanged: Unchanged } {
  const { value, unchanged } = versionedRecord(store, "nodes", id)
  return { node: checkInCluster(value, id), unchanged }
}

/**
 * Returns the cached record of a node in the cluster, for use outside a transaction. Errors: node_not_found,
 * not_member.
 */
export function nodeInCluster(store: Store, id: string): NodeRecord {
  return checkInCluster(nodeRecords(store).get(id), id)
}

function checkInCluster(node: NodeRecord | undefined, id: string): NodeRecord {
  if (!node) throw notFound("node", id)
  if (node.state !== "member") throw notMember(node.name)
  return node
}

/** Whether the node may use the network. A limited node may use only existing networks of its own tenants. */
export function servesNetwork(store: Store, nodeId: string, networkId: string): boolean {
  const tenants = nodeRecords(store).get(nodeId)?.tenants
  return !tenants || tenants.includes(readRecord(store, "networks", networkId)?.tenant ?? "")
}

/** The node's name, or its id where it has no record any more. */
export function nodeName(store: Records, nodeId: string): string {
  return nodeRecords(store).get(nodeId)?.name ?? nodeId
}

/**
 * Stores the facts that a node reports about itself. Errors: node_not_found, not_member, address_invalid,
 * nat_unsupported (conflict).
 */
export async function updateNode(
  context: ClusterContext,
  { id, facts }: Params<"updateNode">,
): Promise<{ revision: number }> {
  if (facts.address !== undefined) checkNodeAddress(facts.address)
  if (facts.egressSubnet) parseIpv4Subnet(facts.egressSubnet)
  return context.transactions.change([NODES_LOCK], () => decideUpdate(context.store, id, facts))
}

function decideUpdate(store: Store, id: string, facts: Params<"updateNode">["facts"]): Decision<null> {
  const { node, unchanged } = versionedNodeInCluster(store, id)
  const { displaced, ...others } = facts
  const defined = Object.fromEntries(Object.entries(others).filter(([, value]) => value !== undefined))
  // A demoted server reports its peer address until it has learnt of its role.
  if (node.role === "client" && node.demotions) delete defined.peerAddress
  const claim = claimOfKnownNode(store, node, { ...node, ...defined, ...clusterFields(store) }, displaced === false)
  if (JSON.stringify(claim.node) === JSON.stringify(node)) return NO_CHANGE
  return {
    compare: [unchanged, ...claim.compare],
    operations: [...claim.operations, ...writeRecord("nodes", claim.node, node)],
    result: null,
  }
}

/** Returns the fields of the cluster's record that each node record repeats. */
export function clusterFields(store: Store): Pick<NodeRecord, "foundedBy" | "clusterVersion"> {
  const { foundedBy, clusterVersion } = clusterRecord(store)
  return { ...(foundedBy && { foundedBy }), ...(clusterVersion && { clusterVersion }) }
}

/** Checks that a node's address is a plain IP address. Errors: `address_invalid` (usage). */
export function checkNodeAddress(address: string): void {
  if (isAddress(address)) return
  throw new OvlError("address_invalid", `node address ${address}: not an IP address`, {
    kind: "usage",
    hint: "write it without port and prefix length, as 192.168.1.51",
  })
}
