/**
 * Adjusts the records of a restored cluster to what may have happened since the backup: this node is its only server, nodes
 * load the catalog again, and new networks and endpoints do not get what the lost cluster had assigned last.
 */
import { removal } from "../../cluster/endpoints/removal.ts"
import {
  addressCursorKey,
  addressKeyOfNode,
  aliveKey,
  CLUSTER_KEY,
  KV_PREFIX,
  NETWORKS_CURSOR_KEY,
  nodeAddressKey,
  nodeEndpointsPrefix,
  nodeLease,
} from "../../model/keys.ts"
import { NODE_LEASE_TTL_MS } from "../../cluster/limits.ts"
import { type ClusterRecord, clusterRecord } from "../../cluster/context.ts"
import { NEW_NETWORKS_CURSOR, type NetworksCursor } from "../../cluster/networks/creation.ts"
import { allRecords, put, read, remove } from "../../cluster/records.ts"
import { type NetworkCursor, skipAhead } from "../../model/addresses/ipam.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import { hiddenNamespace, mark } from "../../model/kernel/dataplane.ts"
import { hostVethMac } from "../../model/addresses/mac.ts"
import type { NodeRecord } from "../../model/node.ts"
import type { Operation, Store } from "../../store/store.ts"
import { formatAddress, parseAddress } from "../../transport/address.ts"
import { recordKey } from "../../model/resources.ts"

/** Networks that the lost cluster may have created since the backup. */
const NETWORKS_AHEAD = 4_096
/** Default subnets are few, so fewer of them are skipped. */
const SUBNETS_AHEAD = 256
/** Operations of one transaction. */
const OPERATIONS_AT_ONCE = 256

export interface AdjustOptions {
  /** The server that this node continues as. */
  self: NodeRecord
  /** The VTEP of this node. */
  address: string
  /** Milliseconds since the epoch. */
  now: number
  kernel: Pick<Kernel, "observeMarked">
}

export async function adjustRestoredCluster(store: Store, options: AdjustOptions): Promise<void> {
  const { self, address, now } = options
  await removeUnpluggedEndpoints(store, self.id, options.kernel)
  const operations: Operation[] = [
    remove(`${KV_PREFIX}restore`),
    put(CLUSTER_KEY, withNewEpoch(clusterRecord(store), now)),
    put(NETWORKS_CURSOR_KEY, skipNetworks(read<NetworksCursor>(store, NETWORKS_CURSOR_KEY) ?? NEW_NETWORKS_CURSOR)),
  ]
  for (const node of allRecords(store, "nodes")) {
    if (node.state !== "member") continue
    // Consul sessions end with their node, so each node gets one lease period to reconnect.
    const lease = nodeLease(node.id)
    await store.grantLease(lease, NODE_LEASE_TTL_MS)
    operations.push({ ...put(aliveKey(node.id), true), lease } as Operation)
    // Other servers keep their records, and their endpoints their addresses, until they are removed.
    if (node.id === self.id) operations.push(...moveNode(store, node, address))
    else if (node.role === "server")
      operations.push(put(recordKey("nodes", node.id), { ...node, voter: false, peerAddress: null }))
  }
  for (const network of allRecords(store, "networks")) {
    const key = addressCursorKey(network.id)
    const cursor = read<NetworkCursor>(store, key)
    if (cursor) operations.push(put(key, skipAhead(network, cursor)))
  }
  for (let at = 0; at < operations.length; at += OPERATIONS_AT_ONCE)
    await store.transact({ operations: operations.slice(at, at + OPERATIONS_AT_ONCE) })
}

/**
 * This node's endpoints on plain networks stay only if the kernel still has their ports. The workload of any other may
 * have moved to a secure network since the backup, and the daemon would connect it to the plain one again. The host's own
 * endpoint stays: nothing else would bring it back.
 */
export async function removeUnpluggedEndpoints(
  store: Store,
  self: string,
  kernel: AdjustOptions["kernel"],
): Promise<void> {
  if (store.range(nodeEndpointsPrefix(self), { limit: 1 }).entries.length === 0) return
  const networks = [...allRecords(store, "networks")]
  const plain = new Set(networks.flatMap(({ id, secure }) => (secure ? [] : id)))
  for (const endpoint of [...allRecords(store, "endpoints")]) {
    const { id, nodeId, networkId, host } = endpoint
    if (nodeId !== self || host || !plain.has(networkId)) continue
    if (!kernel.observeMarked(hiddenNamespace(networkId), mark(id), hostVethMac(id)))
      await store.transact(removal(store, [endpoint]))
  }
}

/** Where another node has the address, the record keeps the former one, until the node's first report. */
function moveNode(store: Store, node: NodeRecord, address: string): Operation[] {
  const owner = read<string>(store, nodeAddressKey(address))
  if (owner !== undefined && owner !== node.id) return [put(recordKey("nodes", node.id), { ...node, voter: true })]
  const { port } = parseAddress(node.peerAddress!)
  const peerAddress = formatAddress({ host: address, port })
  return [
    remove(addressKeyOfNode(node)),
    put(nodeAddressKey(address), node.id),
    put(recordKey("nodes", node.id), { ...node, voter: true, address, peerAddress, displaced: undefined }),
  ]
}

/**
 * The time in seconds is above every epoch that the lost cluster had, and differs between two restores of one backup.
 */
function withNewEpoch(cluster: ClusterRecord, now: number): ClusterRecord {
  return { ...cluster, recoveryEpoch: Math.max(cluster.recoveryEpoch + 1, Math.floor(now / 1_000)) }
}

/** Beyond the last VNI or subnet, the search starts again at the first. */
function skipNetworks({ vni, subnet, count }: NetworksCursor): NetworksCursor {
  return { vni: (vni ?? NETWORKS_AHEAD) + NETWORKS_AHEAD, subnet: (subnet ?? 0) + SUBNETS_AHEAD, count }
}
