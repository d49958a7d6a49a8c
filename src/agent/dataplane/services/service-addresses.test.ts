/** Tests the addresses of services, on a kernel in memory. */
import { afterEach, beforeEach, expect, spyOn, test } from "bun:test"
import { silentLog } from "../../../base/log.ts"
import { ManualClock } from "../../../base/manual-clock.ts"
import { slowCall } from "../../../base/steps.ts"
import { FakeKernel } from "../../../kernel/fake/fake-kernel.ts"
import type { ClusterState, Change } from "../../../model/cluster-state.ts"
import { hiddenNamespace } from "../../../model/kernel/dataplane.ts"
import { renderPlan } from "../../../model/kernel/operation.ts"
import type { ServiceRecord } from "../../../model/services/service.ts"
import { ServiceTracker } from "../../../model/services/tracker.ts"
import {
  clusterStateOf,
  endpointRecord,
  NODE_1,
  NODE_2,
  networkRecord,
  nodeRecord,
  RED,
} from "../../../overlay/fixture.ts"
import type { BatchSource } from "../../components.ts"
import { DataPlane } from "../dataplane.ts"
import { RECONCILE_INTERVAL_MS } from "../reconcile-timer.ts"
import { SWEEP_DELAY_MS } from "../fast-paths.ts"
import { WITHOUT_DAEMON } from "../fixture.ts"
import { nextTurn } from "../../../../test/support/wait.ts"

const NS = hiddenNamespace(RED)
const LOCAL = endpointRecord(1, RED, NODE_1, "10.65.10.2/24")
const REMOTE = endpointRecord(2, RED, NODE_2, "10.65.10.3/24")

let clock: ManualClock
let kernel: FakeKernel
let clusterState: ClusterState
let serviceTracker: ServiceTracker
let dataplane: DataPlane
let repairs = 0

beforeEach(() => {
  clock = new ManualClock()
  kernel = new FakeKernel()
  kernel.host.addNamespace(LOCAL.netns!)
  const nodes = [nodeRecord(NODE_1, "192.168.1.51"), nodeRecord(NODE_2, "192.168.1.52")]
  clusterState = clusterStateOf({ nodes, networks: [networkRecord(RED, 256)], endpoints: [LOCAL, REMOTE] })
  serviceTracker = new ServiceTracker(clusterState)
  startDaemon()
  dataplane.reconciler.reconcile()
  repairs = 0
})
afterEach(() => dataplane.close())

function startDaemon(): void {
  const callbacks = { onRepair: () => repairs++, onReconciled() {}, onRenamed() {}, onAttached() {} }
  dataplane = new DataPlane({
    ...WITHOUT_DAEMON,
    kernel,
    clusterState,
    serviceTracker,
    nodeId: NODE_1,
    clock,
    log: silentLog,
    ...callbacks,
  })
}

function service(host: number, select: string): Change & { value: ServiceRecord } {
  const id = `${host}`.padEnd(64, "f")
  const settings = { ports: [{ port: 80, target: 80, protocol: "tcp" as const }], check: "none", intervalMs: 2_000 }
  const value = { id, name: `s${host}`, networkId: RED, vips: [`10.65.10.${host}`], select, publish: [], created: "" }
  return { type: "service", id, value: { ...value, ...settings } }
}

const removal = (host: number): Change => ({ ...service(host, ""), type: "service", value: null })

function apply(change: Change | Change[], source: BatchSource = "cluster"): void {
  const batch = { revision: clusterState.revision + 1, snapshot: false, changes: [change].flat() }
  clusterState.apply(batch)
  serviceTracker.applyBatch(batch)
  kernel.performed.length = 0
  kernel.services.swept.length = 0
  dataplane.applyBatch(batch, source)
}

const table = () => [...(kernel.host.namespaceAt(NS).tables.services ?? [])].sort()
const plan = () => renderPlan(kernel.performed).replaceAll(/ip -n \S+ | lladdr \S+| nud permanent/g, "")

test("a network without services is never asked about them", async () => {
  const calls = (["requireBridgeFilter", "observe", "difference", "write"] as const).map((name) =>
    spyOn(kernel.services, name),
  )
  apply({ type: "endpoint", id: REMOTE.id, value: null })
  dataplane.reconciler.reconcile()
  await dataplane.networks.kernelView(RED)
  for (const call of calls) expect(call).not.toHaveBeenCalled()
})

test("a change writes only its own rows, and a member's row stays while any service has it", () => {
  apply(service(100, "w1"))
  const write = spyOn(kernel.services, "write")
  apply(service(101, "any"))
  expect(plan()).toBe("neigh replace 10.65.10.3 dev br0\nneigh replace 10.65.10.101 dev vxlan1\n")
  expect(kernel.services.swept).toEqual([])
  apply(removal(100))
  expect(plan()).toBe("neigh del 10.65.10.100 dev vxlan1\n")
  expect(kernel.services.swept).toEqual([NS])
  expect(table()).toEqual(["self 10.65.10.2", "tcp 10.65.10.101:80 -> 10.65.10.2,10.65.10.3:80"])
  expect(write).not.toHaveBeenCalled()
  dataplane.reconciler.reconcile()
  expect([dataplane.health().inSync, repairs]).toEqual([true, 0])
})

test("a stopping daemon first ends the connections that it has begun to end", async () => {
  apply([service(100, "w1"), service(101, "w2")])
  const order: string[] = []
  spyOn(kernel.services, "deleteStaleConnections").mockImplementation(function* () {
    yield* slowCall({ blocking() {}, background: nextTurn })
    return order.push("ended")
  })
  apply(removal(100))
  await dataplane.close()
  expect([...order, "closed"]).toEqual(["ended", "closed"])
})

test("a change that meets a damaged table repairs it", () => {
  apply(service(100, "w2"))
  kernel.host.namespaceAt(NS).tables.services!.clear()
  apply(service(100, "nobody"))
  expect(table()).toEqual(["tcp 10.65.10.100:80 -> :80"])
  expect(repairs).toBeGreaterThan(0)
  expect(kernel.services.swept).toEqual([NS])
})

test("the scrub finds a row of the bridge that went unreported, which inspect shows", async () => {
  apply(service(100, "w2"))
  kernel.watch()
  dataplane.reconciler.reconcile()
  kernel.host.link(NS, "br0").neighbours.clear()
  const wrong = async () => (await dataplane.networks.kernelView(RED))!.rows.filter(({ state }) => state !== "ok")
  expect(await wrong()).toMatchObject([{ state: "missing", object: "neigh", device: "br0" }])
  clock.advance(RECONCILE_INTERVAL_MS + 100)
  expect(await wrong()).toEqual([])
  expect(repairs).toBe(1)
})

test("without br_netfilter the node is not in sync and refuses an attach, until it is there", async () => {
  kernel.services.hasBridgeFilter = false
  apply(service(100, "w2"))
  expect(dataplane.health()).toMatchObject({
    inSync: false,
    problems: [{ message: expect.stringContaining("br_netfilter") }],
  })
  await expect(dataplane.attacher.attach([LOCAL])).rejects.toMatchObject({ code: "bridge_filter_missing" })
  apply(service(101, "w2"))
  expect([...dataplane.networks.ids()]).toEqual([RED])
  kernel.services.hasBridgeFilter = true
  clock.advance(1_000)
  expect(dataplane.health().inSync).toBe(true)
  expect(table()).toHaveLength(2)
})

test("the cluster state from the disk replaces no table and deletes no connection", async () => {
  apply(service(100, "w2"))
  const newer = table()
  await dataplane.close()
  startDaemon()
  apply(service(100, "nobody"), "disk")
  expect([table(), kernel.services.swept]).toEqual([newer, []])
  dataplane.clusterStateSynced()
  expect([table(), kernel.services.swept]).toEqual([["tcp 10.65.10.100:80 -> :80"], [NS]])
})

test("nor does it take the flags from a network whose first service it lacks", async () => {
  apply(service(100, "w2"))
  await dataplane.close()
  startDaemon()
  apply(removal(100), "disk")
  expect([plan(), table().length]).toEqual(["", 1])
  dataplane.clusterStateSynced()
  expect([kernel.host.link(NS, "br0").isFiltered, table()]).toEqual([false, []])
})

/** Returns so many services that writing them takes several transactions. */
function manyServices(select: string, shift = 0): Change[] {
  const ports = Array.from({ length: 64 }, (_, at) => ({ port: 1 + at, target: 80, protocol: "tcp" as const }))
  return Array.from({ length: 100 }, (_, at): Change => {
    const value: ServiceRecord = service(100 + at, select).value
    return {
      type: "service",
      id: value.id,
      value: { ...value, ports, vips: [`10.65.10.${100 + ((at + shift) % 100)}`] },
    }
  })
}

test("a large change is written in slices, with what follows meanwhile, and then its connections are swept", async () => {
  apply(manyServices("w1"))
  await dataplane.settled()
  const change = spyOn(kernel.services, "change")
  apply(manyServices("w2", 1))
  apply(removal(198))
  expect([change.mock.calls.length, kernel.services.swept]).toEqual([0, []])
  expect((await dataplane.networks.kernelView(RED))!.inSync).toBe(false)
  await dataplane.settled()
  const sizes = change.mock.calls.map(([, , after]) => after.addresses.length)
  expect([Math.max(...sizes) < 20, sizes.reduce((sum, size) => sum + size)]).toEqual([true, 99])
  expect([
    table().length,
    kernel.services.swept[0],
    (await dataplane.networks.kernelView(RED))!.inSync,
    repairs,
  ]).toEqual([99 * 64, NS, true, 0])
})

test("the fast path keeps the former targets until a large change is written", async () => {
  apply(manyServices("w1"))
  await dataplane.settled()
  const sweep = spyOn(kernel.fastPath, "sweep")
  apply(manyServices("w2"))
  clock.advance(SWEEP_DELAY_MS)
  expect(sweep).not.toHaveBeenCalled()
  await dataplane.settled()
  await nextTurn()
  expect(sweep).toHaveBeenCalled()
})

test("a large change that meets a damaged table repairs it, and nothing is written after the last service", async () => {
  apply(manyServices("w1"))
  await dataplane.settled()
  kernel.host.namespaceAt(NS).tables.services!.clear()
  apply(manyServices("w2"))
  await dataplane.settled()
  expect([table().length, repairs]).toEqual([100 * 64, 1])
  apply(manyServices("w1"))
  const written = dataplane.settled()
  apply(manyServices("").map((each) => ({ ...each, value: null })))
  await written
  expect([kernel.host.namespaceAt(NS).tables.services, dataplane.health().inSync]).toEqual([undefined, true])
})

test("a large table that the kernel refuses is a problem, until it is written", async () => {
  apply(manyServices("w1"))
  kernel.services.refused.add("services")
  await dataplane.settled()
  expect(dataplane.health().problems).toMatchObject([{ message: expect.stringContaining("not supported") }])
  kernel.services.refused.clear()
  clock.advance(1_000)
  await dataplane.settled()
  expect([dataplane.health().inSync, table().length]).toEqual([true, 100 * 64 + 1])
})

test("the repair of a large table is not in sync until it has ended, unlike a change", async () => {
  apply(manyServices("w1"))
  await dataplane.settled()
  apply(manyServices("w2"))
  expect(dataplane.health().inSync).toBe(true)
  await dataplane.settled()
  kernel.host.namespaceAt(NS).tables.services = undefined
  dataplane.reconciler.reconcile()
  expect(dataplane.health().inSync).toBe(false)
  await dataplane.settled()
  expect(dataplane.health().inSync).toBe(true)
})

test("a large change that a failed reconcile of its network has ended is completed by the next one", async () => {
  apply(manyServices("w1"))
  await dataplane.settled()
  // No other program changes a table.
  spyOn(kernel.services, "isVerified").mockReturnValue(true)
  apply(manyServices("w2"))
  spyOn(kernel, "observeNetwork").mockImplementationOnce(() => {
    throw new Error("interrupted")
  })
  dataplane.reconciler.reconcile()
  await dataplane.settled()
  dataplane.reconciler.reconcile()
  await dataplane.settled()
  expect([dataplane.health().inSync, table().filter((line) => line.includes("10.65.10.3")).length]).toEqual([
    true,
    100 * 64,
  ])
})

test("the data plane has not settled while the members of some services are left for later", async () => {
  apply([service(100, "any"), service(101, "any")])
  await dataplane.settled()
  const batch = {
    revision: clusterState.revision + 1,
    snapshot: false,
    changes: [{ type: "endpoint", id: REMOTE.id, value: null } as const],
  }
  clusterState.apply(batch)
  serviceTracker.applyBatch(batch, 1)
  dataplane.applyBatch(batch)
  const settled = dataplane.settled()!.then(table)
  await nextTurn()
  serviceTracker.refresh([])
  dataplane.applyBatch({ ...batch, changes: [] }, "here")
  expect((await settled).join()).not.toContain("10.65.10.3")
})
