/**
 * The store's copies of the nodes' keys, ports and public addresses for WireGuard clients, which backups contain. The
 * copies are no resource, so that no cluster state, event, history or route of the API has a private key.
 */
import { notFound } from "../../model/lookup.ts"
import { recordKey } from "../../model/resources.ts"
import { SERVER_CONFIGS_PREFIX, serverConfigKey } from "../../model/store/keys.ts"
import type { ServerConfig } from "../../model/wireguard/server-config.ts"
import type { Store } from "../../store/store.ts"
import type { ClusterContext } from "../context.ts"
import { isInCluster, servesNetwork, versionedNodeInCluster } from "../nodes/nodes.ts"
import { entriesWithPrefix, put, read, remove } from "../records.ts"
import type { Params } from "../rpc/methods.ts"
import { networkLock, NO_CHANGE } from "../transactions.ts"

export async function saveServerConfig(context: ClusterContext, { nodeId, config }: Params<"saveServerConfig">) {
  const { store, transactions } = context
  const { networkId } = config
  const key = serverConfigKey(networkId, nodeId)
  await store.barrier()
  return transactions.change([networkLock(networkId)], () => {
    const { unchanged } = versionedNodeInCluster(store, nodeId)
    if (!mayHaveClients(store, networkId, nodeId)) throw notFound("network", networkId)
    if (Bun.deepEquals(read(store, key), config)) return NO_CHANGE
    const compare = [unchanged, { key: recordKey("networks", networkId), exists: true }]
    return { compare, operations: [put(key, config)], result: null }
  })
}

export async function loadServerConfig({ store }: ClusterContext, { nodeId, networkId }: Params<"loadServerConfig">) {
  await store.barrier()
  if (!mayHaveClients(store, networkId, nodeId)) return { config: null }
  return { config: read<ServerConfig>(store, serverConfigKey(networkId, nodeId)) ?? null }
}

/** Deletes the configs whose node has left or lost the network's tenant, or whose network is gone. */
export async function removeUnusedServerConfigs({ store }: ClusterContext): Promise<void> {
  for (const { key } of [...entriesWithPrefix(store, SERVER_CONFIGS_PREFIX)]) {
    const [networkId = "", nodeId = ""] = key.slice(SERVER_CONFIGS_PREFIX.length).split("/")
    if (!mayHaveClients(store, networkId, nodeId)) await store.transact({ operations: [remove(key)] })
  }
}

function mayHaveClients(store: Store, networkId: string, nodeId: string): boolean {
  const hasNetwork = store.get(recordKey("networks", networkId)) !== undefined
  return hasNetwork && isInCluster(store, nodeId) && servesNetwork(store, nodeId, networkId)
}
