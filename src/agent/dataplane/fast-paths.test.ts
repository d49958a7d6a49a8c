/** Tests when the fast path exists and in which order it follows the other tables, on a kernel in memory. */
import { afterEach, beforeEach, expect, spyOn, test } from "bun:test"
import { silentLog } from "../../base/log.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import { slowCall } from "../../base/steps.ts"
import { FakeKernel } from "../../kernel/fake/fake-kernel.ts"
import type { ClusterState, Change } from "../../model/cluster-state.ts"
import { hiddenNamespace } from "../../model/kernel/dataplane.ts"
import type { MemberPort } from "../../model/kernel/fast-path.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { ServiceTracker } from "../../model/services/tracker.ts"
import {
  clusterStateOf,
  endpointRecord,
  NODE_1,
  NODE_2,
  networkRecord,
  nodeRecord,
  RED,
} from "../../overlay/fixture.ts"
import { DataPlane } from "./dataplane.ts"
import { turnForSlice } from "./jobs.ts"
import { SWEEP_DELAY_MS } from "./fast-paths.ts"
import { WITHOUT_DAEMON } from "./fixture.ts"

const NS = hiddenNamespace(RED)
const LOCAL = endpointRecord(1, RED, NODE_1, "10.65.10.2/24")
const REMOTE = endpointRecord(2, RED, NODE_2, "10.65.10.3/24")
const ENDPOINTS = ["10.65.10.2 -> veth2", "10.65.10.3 -> vxlan1"]

let clock: ManualClock
let kernel: FakeKernel
let clusterState: ClusterState
let serviceTracker: ServiceTracker
let dataplane: DataPlane

beforeEach(() => {
  clock = new ManualClock()
  kernel = new FakeKernel()
  kernel.host.addNamespace(LOCAL.netns!)
  const nodes = [nodeRecord(NODE_1, "192.168.1.51"), nodeRecord(NODE_2, "192.168.1.52")]
  clusterState = clusterStateOf({ nodes, networks: [networkRecord(RED, 256)], endpoints: [LOCAL, REMOTE] })
  serviceTracker = new ServiceTracker(clusterState)
  startDaemon()
  dataplane.reconciler.reconcile()
})
afterEach(() => dataplane.close())

function startDaemon(): void {
  const callbacks = { onRepair() {}, onReconciled() {}, onRenamed() {}, onAttached() {} }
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

function apply(change: Change): void {
  const batch = { revision: clusterState.revision + 1, snapshot: false, changes: [change] }
  clusterState.apply(batch)
  serviceTracker.applyBatch(batch)
  dataplane.applyBatch(batch)
}

function setService(select: string, target: number): void {
  const id = "f".repeat(64)
  const settings = { ports: [{ port: 80, target, protocol: "tcp" as const }], check: "none", intervalMs: 2_000 }
  const value = { id, name: "api", networkId: RED, vips: ["10.65.10.100"], select, publish: [], created: "" }
  apply({ type: "service", id, value: { ...value, ...settings } })
}

function setNetwork(settings: Partial<NetworkRecord>): void {
  apply({ type: "network", id: RED, value: { ...networkRecord(RED, 256), ...settings } })
}

function setRule(isPresent: boolean): void {
  const id = "a".repeat(64)
  const value = { id, networkId: RED, from: "w1", to: "w2", ports: [], created: "" }
  apply({ type: "rule", id, value: isPresent ? value : null })
}

const table = () => {
  const lines = kernel.host.namespaceAt(NS).tables.fastPath
  return lines && [...lines].sort()
}
const obstacle = () => dataplane.health().fastPaths.get(RED)

/** The next listing of conntrack ends when the returned function is called. */
function holdListing(): (found: MemberPort[]) => Promise<void> {
  const { promise, resolve } = Promise.withResolvers<MemberPort[]>()
  spyOn(kernel.fastPath, "sweep").mockImplementationOnce(() =>
    slowCall({ blocking: () => [], background: () => promise }),
  )
  return async (found) => {
    resolve(found)
    await new Promise(setImmediate)
  }
}

test("it exists from the first service to the last, and not on an open network that records flows", () => {
  expect([table(), obstacle()]).toEqual([undefined, undefined])
  setService("w2", 8080)
  expect([table(), obstacle()]).toEqual([[...ENDPOINTS, "member 10.65.10.3", "target 8080/tcp"], null])
  setNetwork({ flows: true })
  expect([table(), obstacle()]).toEqual([undefined, expect.stringContaining("records flows")])
  setNetwork({})
  expect(obstacle()).toBeNull()
  apply({ type: "service", id: "f".repeat(64), value: null })
  expect([table(), obstacle()]).toEqual([undefined, undefined])
})

test("a new member and target stay in the bridge before anything is translated to them", () => {
  setService("w2", 8080)
  let before: string[] | undefined
  spyOn(kernel.services, "change").mockImplementationOnce(() => {
    before = table()
  })
  setService("w1", 8081)
  expect(before).toEqual(expect.arrayContaining(["member 10.65.10.2", "target 8081/tcp"]))
})

test("only members and targets that it lacks are written", () => {
  setService("w2", 8080)
  const change = spyOn(kernel.fastPath, "change")
  setService("w1", 8080)
  setService("w2", 8080)
  expect(change.mock.calls).toEqual([[NS, {}, { members: ["10.65.10.2"], targets: [] }]])
})

test("a former target stays while conntrack has it, and so does one that came and went during the listing", async () => {
  setService("w2", 8080)
  setService("w2", 8081)
  setService("w2", 8082)
  const endListing = holdListing()
  clock.advance(SWEEP_DELAY_MS)
  setService("w2", 8083)
  setService("w2", 8082)
  await endListing([{ ip: "10.65.10.3", protocol: "tcp", port: 8080 }])
  const targets = () => table()!.filter((line) => line.startsWith("target"))
  expect(targets()).toEqual(["target 8080/tcp", "target 8082/tcp", "target 8083/tcp"])
  clock.advance(SWEEP_DELAY_MS)
  expect(targets()).toEqual(["target 8082/tcp"])
})

test("after a start it waits for the targets of older connections, and then conntrack is not listed for ever", async () => {
  setService("w2", 8080)
  await dataplane.close()
  expect(table()).toBeUndefined()
  const endListing = holdListing()
  startDaemon()
  dataplane.reconciler.reconcile()
  expect([table(), dataplane.settled() === null]).toEqual([undefined, false])
  await endListing([{ ip: "10.65.10.9", protocol: "tcp", port: 99 }])
  expect(table()).toEqual(expect.arrayContaining(["member 10.65.10.9", "target 99/tcp"]))
  const sweep = spyOn(kernel.fastPath, "sweep")
  sweep.mockClear()
  for (let turn = 0; turn < 10; turn++) clock.advance(SWEEP_DELAY_MS)
  expect(sweep).toHaveBeenCalledTimes(1)
})

test("it forgets what was allowed after the rules have narrowed, and only then", () => {
  setNetwork({ closed: true })
  setRule(true)
  expect(kernel.fastPath.forgotten).toEqual([])
  const change = kernel.rules.change.bind(kernel.rules)
  spyOn(kernel.rules, "change").mockImplementationOnce(function* (...args) {
    yield* change(...args)
    expect(kernel.fastPath.forgotten).toEqual([])
  })
  setRule(false)
  expect(kernel.fastPath.forgotten).toEqual([NS])
})

test("that of an open network is gone before the rules of its closing are written", () => {
  setService("w2", 8080)
  const found: unknown[] = []
  const write = kernel.rules.write.bind(kernel.rules)
  spyOn(kernel.rules, "write").mockImplementation((...args) => {
    found.push(table())
    return write(...args)
  })
  setNetwork({ closed: true })
  expect([found, obstacle()]).toEqual([[undefined], null])
})

test("a refused write removes it, the node stays in sync, and a reconcile brings it back", () => {
  setNetwork({ closed: true })
  setRule(true)
  kernel.fastPath.refused.add("fastPath")
  setRule(false)
  expect([table(), obstacle(), dataplane.health().inSync]).toEqual([undefined, "table fastPath: not supported", true])
  kernel.fastPath.refused.clear()
  dataplane.reconciler.reconcile()
  expect(table()).toEqual(ENDPOINTS)
})

test("a kernel without the hooks, and a cluster state from the disk, leave the frames to the bridge", async () => {
  kernel.fastPath.obstacleText = "no hooks"
  setService("w2", 8080)
  expect([table(), obstacle(), dataplane.health().inSync]).toEqual([undefined, "no hooks", true])
  kernel.fastPath.obstacleText = null
  await dataplane.close()
  startDaemon()
  dataplane.applyBatch({ revision: clusterState.revision, snapshot: true, changes: [] }, "disk")
  expect([table(), obstacle()]).toEqual([undefined, "no server has answered yet"])
  dataplane.clusterStateSynced()
  expect(obstacle()).toBeNull()
})

test("an endpoint is one change, whatever the size of the network", () => {
  setService("w2", 8080)
  const change = spyOn(kernel.fastPath, "change")
  const third = endpointRecord(3, RED, NODE_2, "10.65.10.4/24")
  apply({ type: "endpoint", id: third.id, value: third })
  apply({ type: "endpoint", id: third.id, value: null })
  const endpoints = [{ mac: third.mac, addresses: ["10.65.10.4"], device: null }]
  expect(change.mock.calls).toEqual([
    [NS, { endpoints: [] }, { endpoints }],
    [NS, { endpoints }, { endpoints: [] }],
  ])
})

test("it forgets what was allowed to an address that is released, also if no rule names its endpoint", () => {
  setNetwork({ closed: true })
  apply({ type: "endpoint", id: REMOTE.id, value: null })
  expect(kernel.fastPath.forgotten).toEqual([NS])
})

test("the endpoints of a large network are written in several turns, without those that have gone meanwhile", async () => {
  const many = Array.from({ length: 200 }, (_, at) => endpointRecord(at + 3, RED, NODE_2, `10.65.10.${at + 4}/24`))
  for (const value of many) apply({ type: "endpoint", id: value.id, value })
  setNetwork({ closed: true })
  expect(table()!.length).toBeLessThan(many.length)
  apply({ type: "endpoint", id: many.at(-1)!.id, value: null })
  for (let turn = 0; turn < 2; turn++) await turnForSlice()
  expect(table()).toHaveLength(ENDPOINTS.length + many.length - 1)
})

test("a large table that is gone is noticed in a later turn, and written again", async () => {
  const many = Array.from({ length: 200 }, (_, at) => endpointRecord(at + 3, RED, NODE_2, `10.65.10.${at + 4}/24`))
  const someTurns = async () => {
    for (let turn = 0; turn < 5; turn++) await turnForSlice()
  }
  for (const value of many) apply({ type: "endpoint", id: value.id, value })
  setNetwork({ closed: true })
  await someTurns()
  kernel.fastPath.remove(NS)
  dataplane.reconciler.reconcile()
  expect(table()).toBeUndefined()
  await someTurns()
  expect(table()).toHaveLength(ENDPOINTS.length + many.length)
})
