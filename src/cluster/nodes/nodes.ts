/** Node records: which nodes are members, and the facts that each node reports about itself. */
import { OvlError } from "../../base/errors.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import { isAddress, parseCidr } from "../../model/addresses/ipv4.ts"
import type { NodeRecord } from "../../model/node.ts"
import type { Compare, Store } from "../../store/store.ts"
import type { ClusterContext } from "../context.ts"
import * as keys from "../../model/keys.ts"
import { type Decision, NODES_LOCK, NO_CHANGE } from "../transactions.ts"
import { read, versionedRecord, writeRecord } from "../records.ts"
import type { Params } from "../rpc/methods.ts"
import { notMember } from "./errors.ts"
import { nodeRecords } from "./node-records.ts"
import { recordKey } from "../../model/resources.ts"
import { notFound } from "../../model/lookup.ts"

/** Whether the node joined and has neither left nor been removed. Its certificate does not show that. */
export function isMember(store: Store, nodeId: string): boolean {
  return nodeRecords(store).get(nodeId)?.state === "member"
}

/** A member's record. Errors: `node_not_found`; `not_member` (forbidden) for a node that has left. */
export function memberNode(store: Store, id: string): { node: NodeRecord; modRevision: number } {
  const { value, modRevision } = versionedRecord(store, "nodes", id)
  return { node: checkMember(value, id), modRevision }
}

/** As `memberNode`, outside of a transaction. */
export function memberRecord(store: Store, id: string): NodeRecord {
  return checkMember(nodeRecords(store).get(id), id)
}

function checkMember(node: NodeRecord | undefined, id: string): NodeRecord {
  if (!node) throw notFound("node", id)
  if (node.state !== "member") throw notMember(node.name)
  return node
}

/** The node's name, or its id where it has no record any more. */
export function nodeName(store: Store, nodeId: string): string {
  return nodeRecords(store).get(nodeId)?.name ?? nodeId
}

/** Errors: node_not_found, not_member, address_invalid, address_taken, address_family (conflict). */
export async function updateNode(
  context: ClusterContext,
  { id, facts }: Params<"updateNode">,
): Promise<{ revision: number }> {
  if (facts.address !== undefined) checkNodeAddress(facts.address)
  if (facts.egressSubnet) parseCidr(facts.egressSubnet)
  return context.transactions.change([NODES_LOCK], () => decideUpdate(context.store, id, facts))
}

function decideUpdate(store: Store, id: string, facts: Params<"updateNode">["facts"]): Decision<null> {
  const { node, modRevision } = memberNode(store, id)
  const defined = Object.fromEntries(Object.entries(facts).filter(([, value]) => value !== undefined))
  const changed: NodeRecord = { ...node, ...defined }
  if (JSON.stringify(changed) === JSON.stringify(node)) return NO_CHANGE
  const compare: Compare[] = [{ key: recordKey("nodes", id), modRevision }]
  if (keys.addressKeyOfNode(changed) !== keys.addressKeyOfNode(node)) {
    checkAddressUsable(store, changed)
    if (familyOf(changed.address) !== familyOf(node.address)) checkAddressFamily(store, changed.address, id)
    compare.push({ key: keys.addressKeyOfNode(changed), exists: false })
  }
  return { compare, operations: writeRecord("nodes", changed, node), result: null }
}

/** Errors: `address_invalid` (usage). */
export function checkNodeAddress(address: string): void {
  if (isAddress(address)) return
  throw new OvlError("address_invalid", `node address ${address}: not an IP address`, {
    kind: "usage",
    hint: "write it without port and prefix length, as 192.168.1.51",
  })
}

/**
 * All members have VTEPs of one address family: a vxlan device reaches no other (the kernel answers EAFNOSUPPORT).
 * Errors: `address_family` (conflict).
 */
export function checkAddressFamily(store: Store, address: string, nodeId: string): void {
  const family = familyOf(address)
  for (const node of nodeRecords(store).values()) {
    if (node.state !== "member" || node.id === nodeId || familyOf(node.address) === family) continue
    const expected = familyOf(node.address)
    throw new OvlError("address_family", `address ${address}: IPv${family}, but node ${node.name} has IPv${expected}`, {
      kind: "conflict",
      hint: `all nodes of a cluster use one address family: give an IPv${expected} address with --advertise`,
    })
  }
}

export function mayBeBehindNat({ role, address }: Pick<NodeRecord, "role" | "address">): boolean {
  return role === "client" && familyOf(address) === 4
}

/** Errors: address_taken, nat_unsupported (conflict). */
export function checkAddressUsable(store: Store, node: NodeRecord): void {
  if (!node.nat) return checkAddressFree(store, node.address)
  if (mayBeBehindNat(node)) return
  throw new OvlError("nat_unsupported", `node ${node.name}: only a client with an IPv4 address can be behind NAT`, {
    kind: "conflict",
    hint: "leave --nat out",
  })
}

function checkAddressFree(store: Store, address: string): void {
  const owner = read<string>(store, keys.nodeAddressKey(address))
  if (owner === undefined) return
  throw new OvlError("address_taken", `address ${address}: in use by node ${nodeName(store, owner)}`, {
    kind: "conflict",
    hint: "give each node its own address with --advertise; remove a node that no longer exists with ovl node rm",
  })
}
