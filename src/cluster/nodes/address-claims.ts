/**
 * Decides which node holds a VTEP address that several nodes have reported. Limited nodes take no part, because no
 * unencrypted frame is sent to their addresses.
 */
import { OvlError } from "../../base/errors.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import * as keys from "../../model/store/keys.ts"
import { isPrivateAddress, outsideAddresses, unmapped } from "../../model/nodes/node-addresses.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { isNeverPlain } from "../../model/tunnel/paths.ts"
import type { Compare, Operation, Store } from "../../store/store.ts"
import { NODE_LEASE_TTL_MS } from "../limits.ts"
import { recordByIndex, unchangedRecord, writeRecord } from "../records.ts"
import { serverRecords } from "./node-records.ts"

/** The node record to write, and the comparisons and operations that must precede that write in the transaction. */
export interface Claim {
  node: NodeRecord
  compare: Compare[]
  operations: Operation[]
}

/**
 * Decides the address claim of an existing node. A node that reports a new address takes it from its holder, because
 * addresses may have been swapped. If `wantsBack` is set, a displaced node gets its address again if the address is
 * free. Errors: nat_unsupported (conflict).
 */
export function claimOfKnownNode(store: Store, before: NodeRecord, node: NodeRecord, wantsBack: boolean): Claim {
  const isWidened = before.tenants !== undefined && !node.tenants
  const isNewClaimant = isWidened || before.role !== node.role
  if (isNewClaimant && holderOf(store, node)) return { node: { ...node, displaced: true }, compare: [], operations: [] }
  const claimOf = (each: NodeRecord) => [each.address, Boolean(each.nat), !each.tenants].join()
  const hasMoved = claimOf(node) !== claimOf(before)
  if (!hasMoved && !(wantsBack && before.displaced && !holderOf(store, node)))
    return { node, compare: [], operations: [] }
  const { displaced: _, ...claiming } = node
  return take(store, claiming)
}

/**
 * Decides the address claim of a joining node. The node takes the address from a failed holder, and joins as displaced
 * if a live holder may be in another LAN. `source` is the address that the node's connection came from. Errors:
 * address_taken, nat_unsupported (conflict).
 */
export function claimOfNewNode(store: Store, node: NodeRecord, source: string | null, now: number): Claim {
  const holder = holderOf(store, node)
  if (!holder || isGone(store, holder, now)) return take(store, node)
  if (!mayBeInAnotherLan(store, holder, source)) throw addressTaken(holder)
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
  return {
    node,
    compare: [unchangedRecord(store, "nodes", holder.id)],
    operations: writeRecord("nodes", { ...holder, displaced: true }, holder),
  }
}

/** Returns the other node that holds this node's address, and so receives the unencrypted frames for that address. */
function holderOf(store: Store, node: NodeRecord): NodeRecord | undefined {
  const holder = isNeverPlain(node) ? undefined : recordByIndex(store, "nodes", keys.nodeAddressKey(node.address))
  return holder?.id === node.id ? undefined : holder
}

/**
 * Whether a node has failed. A node that has just joined does not count as failed, although it has sent no heartbeat.
 */
function isGone(store: Store, { id, joined }: NodeRecord, now: number): boolean {
  return !store.get(keys.aliveKey(id)) && Math.abs(now - Date.parse(joined)) > NODE_LEASE_TTL_MS
}

/**
 * Whether a joining node may be in another LAN than the holder of the same private address. A connection from the
 * holder's address itself comes from the LAN of the server that accepted it. That LAN is the holder's LAN unless the
 * servers are at several sites.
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

function natUnsupported({ name }: NodeRecord): OvlError {
  return new OvlError("nat_unsupported", `node ${name}: only a client with an IPv4 address can be behind NAT`, {
    hint: "leave --nat out",
  })
}

function addressTaken({ address, name }: NodeRecord): OvlError {
  return new OvlError("address_taken", `address ${address}: in use by node ${name}`, {
    hint: `give each node its own address with --advertise; if that node no longer exists, \`ovl node rm ${name}\` removes it with its endpoints`,
  })
}
