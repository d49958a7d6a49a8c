/** Which networks count as being in the kernel. Their name servers run for as long as they do. */
import { afterEach, beforeEach, expect, spyOn, test } from "bun:test"
import { silentLog } from "../../base/log.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import { FakeKernel } from "../../kernel/fake/fake-kernel.ts"
import type { Catalog, Change } from "../../model/catalog.ts"
import { ServiceTracker } from "../../model/services/tracker.ts"
import { catalogOf, endpointRecord, NODE_1, networkRecord, nodeRecord, RED } from "../../overlay/fixture.ts"
import { DataPlane } from "./dataplane.ts"

const node = nodeRecord(NODE_1, "192.168.1.51")
const endpoint = endpointRecord(1, RED, NODE_1, "10.65.10.2/24", { netns: "/run/netns/w1" })

let kernel: FakeKernel
let catalog: Catalog
let dataplane: DataPlane

beforeEach(() => {
  kernel = new FakeKernel()
  kernel.host.addNamespace("/run/netns/w1")
  catalog = catalogOf({ nodes: [node], networks: [networkRecord(RED, 256)], endpoints: [endpoint] })
  dataplane = new DataPlane({
    serviceTracker: new ServiceTracker(catalog),
    kernel,
    catalog,
    nodeId: NODE_1,
    clock: new ManualClock(),
    log: silentLog,
    onRepair() {},
    onReconciled() {},
    onRenamed() {},
    onAttached() {},
  })
  dataplane.reconcile()
})
afterEach(() => dataplane.close())

async function localAfter(...changes: Change[]): Promise<string[]> {
  const batch = { revision: catalog.revision + 1, snapshot: false, changes }
  catalog.apply(batch)
  dataplane.applyBatch(batch)
  await dataplane.settled()
  return [...dataplane.localNetworks()]
}

test("a network stays while a node that was just narrowed lacks its tunnel, until its last endpoint goes", async () => {
  expect(await localAfter({ type: "node", id: NODE_1, value: { ...node, tenants: ["default"] } })).toEqual([RED])
  dataplane.reconcile()
  expect([dataplane.localNetwork(RED), await localAfter()]).toEqual([null, [RED]])
  expect(await localAfter({ type: "endpoint", id: endpoint.id, value: null })).toEqual([])
})

test("a network stays while its repair fails, and is listed once after it", async () => {
  spyOn(kernel, "observeNetwork").mockImplementationOnce(() => {
    throw new Error("out of memory")
  })
  dataplane.reconcile()
  expect([dataplane.health().inSync, await localAfter()]).toEqual([false, [RED]])
  dataplane.reconcile()
  expect([dataplane.health().inSync, await localAfter()]).toEqual([true, [RED]])
})
