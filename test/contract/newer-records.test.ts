/** A kind of record with `since`, here the tenant, stays away from the nodes that do not know it. */
import { afterEach, beforeEach, expect, test } from "bun:test"
import { readFileSync } from "node:fs"
import { join } from "node:path"
import { ClusterStateCache } from "../../src/agent/cluster-state/cache.ts"
import { StateFiles } from "../../src/agent/host/state-file.ts"
import { silentLog } from "../../src/base/log.ts"
import type { LocalCluster } from "../../src/cluster/local-cluster.ts"
import { FOLLOW_METHOD } from "../../src/cluster/rpc/methods.ts"
import { clusterHandler } from "../../src/cluster/rpc/peer-handler.ts"
import { snapshotOf } from "../../src/cluster/stream/interest-filter.ts"
import { systemClock } from "../../src/linux/system-clock.ts"
import { MemoryNetwork } from "../../src/transport/memory/memory-network.ts"
import { type Fixture, openFixture, SELF } from "./api-fixture.ts"
import { joinRequest, outcome } from "./cluster-harness.ts"
import { until } from "../support/wait.ts"

let fixture: Fixture
let cluster: LocalCluster

async function setVersion(version: string): Promise<void> {
  await fixture.node.waitForRevision((await cluster.updateNode({ id: SELF, facts: { version } })).revision)
}

const create = () => fixture.client.create("tenants", { name: "acme" })

beforeEach(async () => {
  fixture = await openFixture()
  cluster = fixture.node.cluster as LocalCluster
  await setVersion("0.3.0")
})
afterEach(() => fixture.close())

test("is refused while a member is older, and an older node cannot join while one exists", async () => {
  await setVersion("0.2.0")
  const tooOld = "conflict nodes_too_old: tenant create: needs version 0.3.0 on every node; older: swarm-01 (0.2.0)"
  expect(await outcome(create())).toBe(tooOld)
  expect(await outcome(cluster.createTenant({ name: "acme" }))).toBe(tooOld)
  await setVersion("0.3.0")
  await create()
  const joining = async () => outcome(cluster.join(await joinRequest(cluster, { version: "0.2.0" })))
  expect(await joining()).toContain("nodes_too_old: cannot join: the cluster has a tenant: needs version 0.3.0")
  await fixture.client.remove("tenants", "acme")
  expect(await joining()).toBe("ok")
})

const PEER = { nodeId: SELF, name: "swarm-01", role: "client" } as const

test("is never streamed to a node that sends no version, whatever its record says", async () => {
  const sent: string[] = []
  const publisher = {
    send: (message: unknown) => void sent.push(new TextDecoder().decode(message as Uint8Array)),
    end: (error?: Error) => void sent.push(`end: ${error?.message}`),
    async waitForRoom() {},
    onClose() {},
  }
  clusterHandler(cluster).subscribe(FOLLOW_METHOD, { fromRevision: 0 }, { peer: PEER }, publisher)
  await create()
  await until(() => sent.length > 1)
  expect(sent.slice(1)).toEqual(["end: node swarm-01: the cluster has a tenant, which needs version 0.3.0"])
})

test("is streamed to a node of this version", async () => {
  await create()
  const network = new MemoryNetwork()
  const identity = { clusterId: "c", recoveryEpoch: 0 }
  const credentials = { identity: PEER, signedBy: "authority", trusts: "authority" }
  const listener = await network.listen({
    host: "127.0.0.1",
    port: 0,
    cluster: identity,
    handler: clusterHandler(cluster),
    credentials: { ...credentials, identity: { ...PEER, role: "server" } },
  })
  const connection = await network.connect({ address: `127.0.0.1:${listener.port}`, expect: identity, credentials })
  const first = Promise.withResolvers<unknown>()
  connection.subscribe(FOLLOW_METHOD, { fromRevision: 0 }, first.resolve, first.reject)
  expect(new TextDecoder().decode((await first.promise) as Uint8Array)).toContain('"type":"tenant"')
  await listener.close()
})

test.each([
  { version: "0.4.0", snapshot: false },
  { version: "0.5.0", snapshot: true },
])(
  "a node of $version that resumes without a revision nonce gets a snapshot: $snapshot",
  async ({ version, snapshot }) => {
    const { revision } = await cluster.createNetwork({ name: "red" })
    const first = Promise.withResolvers<unknown>()
    const publisher = { send: first.resolve, end: first.reject, async waitForRoom() {}, onClose() {} }
    clusterHandler(cluster).subscribe(FOLLOW_METHOD, { fromRevision: revision }, { peer: PEER, version }, publisher)
    expect(new TextDecoder().decode((await first.promise) as Uint8Array)).toContain(`"snapshot":${snapshot}`)
  },
)

test("a cached cluster state with one has a format that older releases ignore", async () => {
  const path = join(fixture.dir, "catalog.json")
  const stateFiles = new StateFiles(fixture.dir, systemClock, silentLog)
  const cache = new ClusterStateCache(
    { stateFiles, clusterId: "c", nodeId: "n", clock: systemClock, log: silentLog },
    () => ({
      ...snapshotOf(fixture.node.clusterState, null),
      epoch: 0,
      networks: null,
    }),
  )
  const format = async () => {
    cache.changed()
    await cache.flush()
    return JSON.parse(readFileSync(path, "utf8").split("\n")[1]!).format
  }
  expect(await format()).toBe(1)
  await create()
  expect(await format()).toBe(2)
  expect(cache.load()?.changes.map(({ type }) => type as string)).toContain("tenant")
  await cache.close()
})
