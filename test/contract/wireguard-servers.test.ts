/** The store's copy of a node's key for WireGuard clients lasts as long as the node may have clients on the network. */
import { afterEach, beforeEach, expect, test } from "bun:test"
import type { LocalCluster } from "../../src/cluster/local-cluster.ts"
import { SERVER_CONFIGS_PREFIX } from "../../src/model/store/keys.ts"
import { openMemoryStore } from "../../src/store/open-memory.ts"
import type { Store } from "../../src/store/store.ts"
import { VERSION } from "../../src/base/version.ts"
import { endpointSpec, joinRequest, newCluster, PassingClock, SERVER_ID } from "./cluster-harness.ts"

const SETTINGS = { privateKey: Buffer.alloc(32, 4).toString("base64"), port: 51820, publicPort: 443 }

let store: Store
let cluster: LocalCluster
let nodeId: string
let networkId: string

beforeEach(async () => {
  const clock = new PassingClock()
  store = openMemoryStore({ clock })
  cluster = await newCluster(store, clock)
  await cluster.updateNode({ id: SERVER_ID, facts: { version: VERSION } })
  await cluster.join(await joinRequest(cluster, { version: VERSION }))
  nodeId = cluster.storedClusterState().get("nodes", "swarm-02").id
  networkId = (await cluster.createNetwork({ name: "red" })).network.id
  await cluster.createTenant({ name: "blue" })
  await cluster.saveServerConfig({ nodeId, config: { networkId, ...SETTINGS } })
})
afterEach(() => {
  cluster.close()
  return store.close()
})

test("each node has a config of its own", async () => {
  expect(await cluster.loadServerConfig({ nodeId, networkId })).toEqual({ config: { networkId, ...SETTINGS } })
  expect(await cluster.loadServerConfig({ nodeId: SERVER_ID, networkId })).toEqual({ config: null })
})

test.each([
  ["its network", () => cluster.removeNetwork({ id: networkId, force: false })],
  ["its node", () => cluster.removeNode({ id: nodeId, leave: false })],
  ["its node's tenant", () => cluster.setNodeAccess({ id: nodeId, tenants: ["blue"], by: SERVER_ID })],
])("a config is deleted with %s, and cannot be stored again", async (_what, remove) => {
  await remove()
  expect(store.range(SERVER_CONFIGS_PREFIX).entries).toEqual([])
  const saving = cluster.saveServerConfig({ nodeId, config: { networkId, ...SETTINGS } })
  await expect(saving).rejects.toMatchObject({ kind: "not_found" })
})

test("an endpoint that is no WireGuard client cannot be revoked", async () => {
  const { endpoints } = await cluster.createEndpoints([endpointSpec(networkId, nodeId, "web")])
  await expect(cluster.revokeClient({ id: endpoints[0]!.id, by: SERVER_ID })).rejects.toMatchObject({
    code: "forbidden",
  })
})
