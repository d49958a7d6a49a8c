/** Tests which networks count as being in the kernel. Their name servers run for as long as they do. */
import { afterEach, beforeEach, expect, spyOn, test } from "bun:test"
import { silentLog } from "../../base/log.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import { snapshotOf } from "../../cluster/stream/interest-filter.ts"
import { FakeKernel } from "../../kernel/fake/fake-kernel.ts"
import type { ClusterState, Change } from "../../model/cluster-state.ts"
import { hiddenNamespace } from "../../model/kernel/dataplane.ts"
import { ServiceTracker } from "../../model/services/tracker.ts"
import {
  clusterStateOf,
  endpointRecord,
  HOME,
  NODE_1,
  NODE_2,
  networkRecord,
  nodeRecord,
  RED,
  tunnelClusterState,
} from "../../overlay/fixture.ts"
import { DataPlane } from "./dataplane.ts"
import { WITHOUT_DAEMON } from "./fixture.ts"

const node = nodeRecord(NODE_1, "192.168.1.51")
const other = nodeRecord(NODE_2, "192.168.1.52", { tunnel: tunnelClusterState().nodes.get(HOME)!.tunnel })
const own = [1, 2].map((n) => endpointRecord(n, RED, NODE_1, `10.65.10.${n + 1}/24`, { netns: `/run/netns/w${n}` }))

let kernel: FakeKernel
let clusterState: ClusterState
let dataplane: DataPlane

function start(): void {
  dataplane = new DataPlane({
    ...WITHOUT_DAEMON,
    serviceTracker: new ServiceTracker(clusterState),
    kernel,
    clusterState,
    nodeId: NODE_1,
    clock: new ManualClock(),
    log: silentLog,
  })
  dataplane.reconciler.reconcile()
}

beforeEach(() => {
  kernel = new FakeKernel()
  for (const n of [1, 2]) kernel.host.addNamespace(`/run/netns/w${n}`)
  const endpoints = [...own, endpointRecord(3, RED, NODE_2, "10.65.10.4/24")]
  clusterState = clusterStateOf({ nodes: [node, other], networks: [networkRecord(RED, 256)], endpoints })
  start()
})
afterEach(() => dataplane.close())

const observed = () => kernel.observeNetwork(hiddenNamespace(RED))!
const hasFirewallRules = () => kernel.inventory().firewall.length > 0

async function localAfter(...changes: Change[]): Promise<string[]> {
  const batch = { revision: clusterState.revision + 1, snapshot: false, changes }
  clusterState.apply(batch)
  dataplane.applyBatch(batch)
  await dataplane.settled()
  return [...dataplane.networks.ids()]
}

test("a narrowed node without a tunnel keeps its network and its firewall rules, and sends to no other node", async () => {
  expect(observed().fdb.map(({ dst }) => dst)).toContain(other.address)
  expect(await localAfter({ type: "node", id: NODE_1, value: { ...node, tenants: ["default"] } })).toEqual([RED])
  expect([observed().fdb.filter(({ dst }) => dst !== null), hasFirewallRules()]).toEqual([[], true])
  expect(await localAfter({ type: "endpoint", id: own[0]!.id, value: null })).toEqual([RED])
  expect(observed().ports).toHaveLength(1)
})

test("what follows from a change of the node's own paths, or from a snapshot, is no repair", async () => {
  const repairsAtStart = dataplane.health().repairs
  const remoteRows = () => observed().fdb.filter(({ dst }) => dst !== null)
  await localAfter({ type: "node", id: NODE_1, value: { ...node, nat: true } })
  expect(remoteRows()).toEqual([])
  await localAfter({ type: "node", id: NODE_1, value: node })
  expect([remoteRows().length, dataplane.health().repairs]).toEqual([1, repairsAtStart])
  const snapshot = snapshotOf(clusterState, null)
  const batch = { ...snapshot, changes: snapshot.changes.filter(({ id }) => id !== own[0]!.id) }
  clusterState.apply(batch)
  dataplane.applyBatch(batch)
  expect([observed().ports.length, dataplane.health().repairs]).toEqual([1, repairsAtStart])
})

test("a secure network whose node has lost its tunnel stays with its firewall rules, also over a restart", async () => {
  await dataplane.close()
  clusterState = clusterStateOf({
    nodes: [node],
    networks: [networkRecord(RED, 256, { secure: true })],
    endpoints: own,
  })
  start()
  expect([await localAfter(), hasFirewallRules()]).toEqual([[RED], true])
  expect(await localAfter(...own.map(({ id }): Change => ({ type: "endpoint", id, value: null })))).toEqual([])
})

test("a network stays while its repair fails, and is listed once after it", async () => {
  spyOn(kernel, "observeNetwork").mockImplementationOnce(() => {
    throw new Error("out of memory")
  })
  dataplane.reconciler.reconcile()
  expect([dataplane.health().inSync, await localAfter()]).toEqual([false, [RED]])
  dataplane.reconciler.reconcile()
  expect([dataplane.health().inSync, await localAfter()]).toEqual([true, [RED]])
})
