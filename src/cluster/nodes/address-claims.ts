/**
 * Decides which node holds a VTEP address that several have reported, and whether the address families may be mixed.
 * Until every member knows the feature `paths`, both are refused. A limited node has no part in either: no
 * plain frame is sent to its address.
 */
import { OvlError } from "../../base/errors.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import { nodesWithout } from "../../model/features.ts"
import * as keys from "../../model/keys.ts"
import { isPrivateAddress, outsideAddresses, unmapped } from "../../model/node-addresses.ts"
import type { NodeRecord } from "../../model/node.ts"
import { isNeverPlain } from "../../model/paths.ts"
import { recordKey } from "../../model/resources.ts"
import type { Compare, Operation, Store } from "../../store/store.ts"
import { NODE_LEASE_TTL_MS } from "../limits.ts"
import { recordByIndex, versionedRecord, writeRecord } from "../records.ts"
import { nodeRecords, serverRecords } from "./node-records.ts"

/** The record to write, and the part of its transaction that must precede the write. */
export interface Claim {
  node: NodeRecord
  compare: Compare[]
  operations: Operation[]
}

/**
 * A member that reports another address takes it, because addresses may have been swapped. `wantsBack`: a displaced one
 * gets its address again if that is free. Errors: address_taken, address_family, nat_unsupported (conflict).
 */
export function claimOfMember(store: Store, before: NodeRecord, reported: NodeRecord, wantsBack: boolean): Claim {
  const isWidened = before.tenants !== undefined && !reported.tenants
  const node = withFamilyMark(store, reported, isWidened || familyOf(reported.address) !== familyOf(before.address))
  if (isWidened && holderOf(store, node)) return { node: { ...node, displaced: true }, compare: [], operations: [] }
  const claimOf = (each: NodeRecord) => [each.address, Boolean(each.nat), !each.tenants].join()
  const hasMoved = claimOf(node) !== claimOf(before)
  if (!hasMoved && !(wantsBack && before.displaced && !holderOf(store, node)))
    return { node, compare: [], operations: [] }
  const { displaced: _, ...claiming } = node
  return take(store, claiming)
}

/**
 * A new node takes the address of a failed one, and is displaced by a live one in another LAN. `source`: where its
 * connection came from. Errors: as `claimOfMember`.
 */
export function claimOfNewNode(store: Store, joining: NodeRecord, source: string | null, now: number): Claim {
  const node = withFamilyMark(store, joining, true)
  const holder = holderOf(store, node)
  if (!holder || isGone(store, holder, now)) return take(store, node)
  if (olderMember(store, node) || !mayBeInAnotherLan(store, holder, source)) throw addressTaken(holder)
  return { node: { ...node, displaced: true }, compare: [], operations: [] }
}

export function mayBeBehindNat({ role, address }: Pick<NodeRecord, "role" | "address">): boolean {
  return role === "client" && familyOf(address) === 4
}

function take(store: Store, node: NodeRecord): Claim {
  if (node.nat && !mayBeBehindNat(node)) throw natUnsupported(node)
  if (isNeverPlain(node)) return { node, compare: [], operations: [] }
  const holder = holderOf(store, node)
  if (!holder) return { node, compare: [{ key: keys.addressKeyOfNode(node), exists: false }], operations: [] }
  if (olderMember(store, node)) throw addressTaken(holder)
  const { modRevision } = versionedRecord(store, "nodes", holder.id)
  return {
    node,
    compare: [{ key: recordKey("nodes", holder.id), modRevision }],
    operations: writeRecord("nodes", { ...holder, displaced: true }, holder),
  }
}

/** The other node to which plain frames for this node's address are sent. */
function holderOf(store: Store, node: NodeRecord): NodeRecord | undefined {
  const holder = isNeverPlain(node) ? undefined : recordByIndex(store, "nodes", keys.nodeAddressKey(node.address))
  return holder?.id === node.id ? undefined : holder
}

/** A node that has just joined has not sent a heartbeat yet. */
function isGone(store: Store, { id, joined }: NodeRecord, now: number): boolean {
  return !store.get(keys.aliveKey(id)) && now - Date.parse(joined) > NODE_LEASE_TTL_MS
}

/**
 * A connection from the holder's address itself comes from the LAN of the server that accepted it. That is the holder's
 * LAN unless the servers are at several sites.
 */
function mayBeInAnotherLan(store: Store, holder: NodeRecord, source: string | null): boolean {
  if (source === null || !isPrivateAddress(holder.address)) return false
  const from = unmapped(source)
  if (from !== holder.address) return !outsideAddresses(holder).includes(from) && !from.startsWith("127.")
  const [first = [], ...others] = serverRecords(store)
    .map(outsideAddresses)
    .filter((addresses) => addresses.length > 0)
  return others.some((addresses) => !addresses.some((address) => first.includes(address)))
}

function otherMembers(store: Store, { id }: NodeRecord): NodeRecord[] {
  return [...nodeRecords(store).values()].filter((other) => other.state === "member" && other.id !== id)
}

function olderMember(store: Store, node: NodeRecord): NodeRecord | undefined {
  return nodesWithout([node, ...otherMembers(store, node)], "paths")[0]
}

/** Marks a node whose family is new to it and differs from another member's. The mark goes with the difference. */
function withFamilyMark(store: Store, node: NodeRecord, isNewFamily: boolean): NodeRecord {
  if (!isNewFamily && !node.mixedFamilies) return node
  const { mixedFamilies: _, ...unmarked } = node
  const differs = ({ address, tenants }: NodeRecord) => !tenants && familyOf(address) !== familyOf(node.address)
  const other = otherMembers(store, node).find(differs)
  if (!other || node.tenants) return unmarked
  const older = isNewFamily ? olderMember(store, node) : undefined
  if (older) throw familiesDiffer(node, other, older)
  return { ...node, mixedFamilies: true }
}

function familiesDiffer({ address }: NodeRecord, other: NodeRecord, older: NodeRecord): OvlError {
  const expected = familyOf(other.address)
  const why = `IPv${familyOf(address)}, but node ${other.name} has IPv${expected}`
  return new OvlError("address_family", `address ${address}: ${why}`, {
    hint: `upgrade node ${older.name} (${older.version}) and any other older one, or give an IPv${expected} address with --advertise`,
  })
}

function natUnsupported({ name }: NodeRecord): OvlError {
  return new OvlError("nat_unsupported", `node ${name}: only a client with an IPv4 address can be behind NAT`, {
    hint: "leave --nat out",
  })
}

function addressTaken({ address, name }: NodeRecord): OvlError {
  return new OvlError("address_taken", `address ${address}: in use by node ${name}`, {
    hint: "give each node its own address with --advertise; remove a node that no longer exists with ovl node rm",
  })
}
