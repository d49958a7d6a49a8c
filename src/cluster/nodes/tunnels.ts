/** The tunnel part of node records: addresses, public keys and their rotation, and which nodes may take part. */
import { OvlError } from "../../base/errors.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { TUNNEL_NUMBER_MAX, tunnelAddress } from "../../model/tunnel/addresses.ts"
import type { TunnelFacts } from "../../model/tunnel/schemas.ts"
import type { Store } from "../../store/store.ts"
import { type ClusterContext, clusterRecord } from "../context.ts"
import * as keys from "../../model/store/keys.ts"
import { type Decision, NODES_LOCK, NO_CHANGE } from "../transactions.ts"
import { put, readVersioned, type Unchanged, unchangedKey } from "../records.ts"
import type { Params } from "../rpc/methods.ts"
import { versionedNodeInCluster } from "./nodes.ts"
import { nodesInCluster } from "./node-records.ts"

/** Refuses an endpoint on a secure network if its node has no WireGuard tunnel. Errors: `tunnel_missing` (conflict). */
export function checkMayJoinNetwork(node: NodeRecord, network: NetworkRecord): void {
  if (!network.secure || node.tunnel) return
  throw tunnelMissing(`cannot join secure network ${network.name}`, node)
}

function tunnelMissing(what: string, { name }: NodeRecord): OvlError {
  return new OvlError("tunnel_missing", `${what}: node ${name} has no WireGuard tunnel`, {
    hint: "a node has one if it has WireGuard, and the cluster a secure network, a node behind NAT or a limited one; see `ovl status` there",
  })
}

export function updateTunnel(context: ClusterContext, { id, facts }: Params<"updateTunnel">) {
  return context.transactions.change([NODES_LOCK], () => decideTunnel(context.store, id, facts))
}

function decideTunnel(store: Store, id: string, facts: TunnelFacts | null): Decision<null> {
  const { node, unchanged } = versionedNodeInCluster(store, id)
  const before = node.tunnel
  if (facts === null) return before ? replacing({ ...node, tunnel: undefined }, unchanged) : NO_CHANGE
  const others = nodesInCluster(store).filter((each) => each.id !== id)
  checkKeysFree(facts, others)
  if (before) {
    const hasEnded = before.nextKey !== null && facts.nextKey === null
    return replacing({ ...node, tunnel: { ...before, ...facts, rotating: before.rotating && !hasEnded } }, unchanged)
  }
  const cursor = readVersioned<number>(store, keys.TUNNEL_CURSOR_KEY)
  const number = nextNumber(cursor.value ?? 0, others)
  const tunnel = { ...facts, address: tunnelAddress(number), rotating: false }
  const decision = replacing({ ...node, tunnel }, unchanged)
  decision.compare.push(cursor.unchanged)
  decision.operations.push(put(keys.TUNNEL_CURSOR_KEY, number))
  return decision
}

function replacing(node: NodeRecord, unchanged: Unchanged): Decision<null> {
  return { compare: [unchanged], operations: [put(unchanged.key, node)], result: null }
}

/**
 * Refuses a WireGuard key that another node has. WireGuard identifies a peer by its key, so a second node with the same
 * key would cut the first node off.
 */
function checkKeysFree({ publicKey, nextKey }: TunnelFacts, others: readonly NodeRecord[]): void {
  const isClaimed = (key: string | null | undefined) => key != null && (key === publicKey || key === nextKey)
  const owner = others.find(({ tunnel }) => isClaimed(tunnel?.publicKey) || isClaimed(tunnel?.nextKey))
  if (!owner) return
  throw new OvlError("tunnel_key_taken", `WireGuard key: in use by node ${owner.name}`, {
    hint: "delete wireguard.json in this node's data directory and restart its daemon, as a service with `systemctl restart ovl`",
  })
}

/**
 * Returns the number of the next free tunnel address. Numbers ascend, so that a removed node's address is not reused
 * soon.
 */
function nextNumber(last: number, others: readonly NodeRecord[]): number {
  const taken = new Set(others.map(({ tunnel }) => tunnel?.address))
  for (let step = 0; step < TUNNEL_NUMBER_MAX; step++) {
    const number = ((last + step) % TUNNEL_NUMBER_MAX) + 1
    if (!taken.has(tunnelAddress(number))) return number
  }
  throw new OvlError("addresses_exhausted", "tunnel: no free address")
}

export function requestKeyRotation(context: ClusterContext, { id }: Params<"requestKeyRotation">) {
  return context.transactions.change([NODES_LOCK], () => decideRotation(context.store, id))
}

/**
 * Marks a node's WireGuard key for rotation. Only one live node may rotate at a time: a node's standby device changes
 * its key when the node's own rotation begins, which would drop the packets of a peer that is using that device.
 * A failed node does not block other rotations, because it loses those packets anyway. Its rotation stays in its
 * record, the other nodes keep their standby peer for it, and it continues when it returns. A limited node does not
 * block other rotations either, because it may never finish.
 */
function decideRotation(store: Store, id: string): Decision<null> {
  const { node, unchanged } = versionedNodeInCluster(store, id)
  const what = `cannot rotate the key of ${node.name}`
  if (!node.tunnel) throw tunnelMissing(what, node)
  if (!store.get(keys.aliveKey(id)))
    throw rotationRefused(
      `${what}: it does not respond`,
      `start its daemon, or remove it with its endpoints: \`ovl node rm ${node.name}\``,
    )
  if (node.tunnel.rotating) return NO_CHANGE
  const busy = nodesInCluster(store).find(
    (each) => each.tunnel?.rotating && !each.tenants && store.get(keys.aliveKey(each.id)),
  )
  if (busy) throw rotationRefused(`${what}: node ${busy.name} is changing its key`, "try again in a moment")
  return replacing({ ...node, tunnel: { ...node.tunnel, rotating: true } }, unchanged)
}

function rotationRefused(message: string, hint: string): OvlError {
  return new OvlError("rotation_refused", message, { hint })
}

export function setSecureByDefault(context: ClusterContext, { enabled }: Params<"setSecureByDefault">) {
  const { store } = context
  return context.transactions.change([NODES_LOCK], () => {
    const record = clusterRecord(store)
    if ((record.secureByDefault ?? false) === enabled) return NO_CHANGE
    const compare = [unchangedKey(store, keys.CLUSTER_KEY)]
    return { compare, operations: [put(keys.CLUSTER_KEY, { ...record, secureByDefault: enabled })], result: null }
  })
}
