/**
 * Adds a network again that a node still has in its kernel and the cluster has lost, because it continues from a backup or
 * from an incomplete log. The network keeps its id, VNI and subnets, so that the kernels need no change.
 */
import { NEW_CURSOR } from "../../model/addresses/ipam.ts"
import { skipAhead } from "../../model/addresses/skip-ahead.ts"
import type { NetworkRecord } from "../../model/network.ts"
import type { Store } from "../../store/store.ts"
import { type ClusterContext, clusterRecord } from "../context.ts"
import * as keys from "../../model/keys.ts"
import { NETWORKS_LOCK, NODES_LOCK } from "../locks.ts"
import { absent, put, readRecord, readVersioned } from "../records.ts"
import type { Params } from "../rpc/methods.ts"
import type { Decision } from "../transactions.ts"
import { networkOperations } from "./creation.ts"
import { NEW_NETWORKS_CURSOR, type NetworksCursor } from "./cursor.ts"
import { networkNameTaken, vniTaken } from "./errors.ts"
import { checkNetworkSpec } from "./validate.ts"
import { requireTunnelFeature } from "../nodes/tunnels.ts"

/** Errors: network_name_taken, vni_taken (conflict), and those of checkNetworkSpec. */
export async function restoreNetwork(
  context: ClusterContext,
  { network }: Params<"restoreNetwork">,
): Promise<{ revision: number }> {
  const { name, vni, mtu, subnets, ipRange, labels } = network
  checkNetworkSpec({ name, vni, mtu: mtu || undefined, subnets, ipRange: ipRange ?? undefined, labels })
  const { revision } = await context.transactions.run([NETWORKS_LOCK, NODES_LOCK], () =>
    decideNetwork(context.store, network),
  )
  return { revision }
}

function decideNetwork(store: Store, network: NetworkRecord): Decision<null> {
  if (readRecord(store, "networks", network.id)) return { compare: [], operations: [], result: null }
  if (network.secure) requireTunnelFeature(store, `secure network ${network.name}`)
  if (store.get(keys.networkNameKey(network.tenant, network.name))) throw networkNameTaken(network.name)
  if (store.get(keys.vniKey(network.vni))) throw vniTaken(store, network.vni)
  const { value = NEW_NETWORKS_CURSOR, modRevision } = readVersioned<NetworksCursor>(store, keys.NETWORKS_CURSOR_KEY)
  return {
    compare: [...absent("networks", network), { key: keys.NETWORKS_CURSOR_KEY, modRevision }],
    operations: [
      ...networkOperations(clusterRecord(store).kvPrefix, network),
      // Other nodes may have endpoints there that they have not reported yet.
      put(keys.addressCursorKey(network.id), skipAhead(network, NEW_CURSOR)),
      put(keys.NETWORKS_CURSOR_KEY, { ...value, count: value.count + 1 }),
    ],
    result: null,
  }
}
