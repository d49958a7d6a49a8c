import { describe, expect, mock, spyOn, test } from "bun:test"
import { silentLog } from "../../base/log.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import { waitFor } from "../../base/steps.ts"
import { FakeKernel } from "../../kernel/fake/fake-kernel.ts"
import { EGRESS_BRIDGE_NAME, HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import type { Operation } from "../../model/kernel/operation.ts"
import { endpointRecord, NODE_1, networkRecord, RED } from "../../overlay/fixture.ts"
import { FakeNode } from "./fixture.ts"
import { type JobKind, turnForSlice } from "./jobs.ts"
import { WORKLOADS_PER_SLICE } from "./reconciler.ts"
import { Scheduler } from "./scheduler.ts"

const REFUSAL = new Error("refused")
const nextTurn = () => new Promise(setImmediate)

function setUp() {
  const clock = new ManualClock()
  const logged = mock()
  const retrySoon = mock()
  const scheduler = new Scheduler({
    clock,
    kernel: new FakeKernel(),
    log: { ...silentLog, error: logged },
    removals: { isBusy: false, idle: async () => {} },
    isLocal: (id) => id !== "gone",
    onRepair() {},
    retrySoon,
  })
  /** Registers jobs whose runs last until the test settles them. */
  const heldJobs = (kind: Partial<JobKind> = {}) => {
    const runs: PromiseWithResolvers<void>[] = []
    const work = () => {
      runs.push(Promise.withResolvers())
      return waitFor(runs.at(-1)!.promise)
    }
    return { runs, jobs: scheduler.jobs({ part: "rules", stage: "tables", work, ...kind }) }
  }
  return { clock, logged, retrySoon, scheduler, heldJobs }
}

test("a failure that outlasts full passes keeps its time and is logged once, and again after a success", () => {
  const { clock, logged, scheduler } = setUp()
  const subject = { part: "rules", networkId: RED }
  const since = new Date(clock.now()).toISOString()
  for (let passes = 0; passes < 3; passes++) {
    scheduler.faults.expire()
    scheduler.faults.failed(subject, REFUSAL)
    clock.advance(1_000)
  }
  expect(scheduler.outOfStep).toMatchObject([{ ...subject, since, reason: "refused" }])
  expect(logged).toHaveBeenCalledTimes(1)
  scheduler.attempt(subject, () => {})
  scheduler.faults.failed(subject, REFUSAL)
  expect(logged).toHaveBeenCalledTimes(2)
})

test("a problem names its part, its network and the reason, and stays the same over retries", () => {
  const endpoints = [endpointRecord(1, RED, NODE_1, "10.65.10.2/24")]
  const { kernel, dataplane, clock } = new FakeNode(
    new FakeKernel(),
    [networkRecord(RED, 256, { name: "red" })],
    endpoints,
  )
  spyOn(kernel, "applyAntiSpoof").mockImplementation(() => {
    throw REFUSAL
  })
  const since = new Date(clock.now()).toISOString()
  dataplane.reconciler.reconcile()
  clock.advance(5_000)
  expect(dataplane.health().problems).toMatchObject([{ message: "anti-spoofing rules of network red: refused", since }])
})

test("a job that fails in the background is retried, and is a fault until its retry has ended", async () => {
  const { scheduler, retrySoon, heldJobs } = setUp()
  const { jobs, runs } = heldJobs()
  jobs.request(RED)
  runs[0]!.reject(REFUSAL)
  await scheduler.settled()
  expect(retrySoon).toHaveBeenCalledTimes(1)
  scheduler.faults.expire()
  jobs.request(RED)
  expect(scheduler.outOfStep).toMatchObject([{ part: "rules", networkId: RED }])
  runs[1]!.resolve()
  await scheduler.settled()
  expect(scheduler.outOfStep).toEqual([])
})

test("the failed job of a network that has left the node is no fault", async () => {
  const { scheduler, heldJobs } = setUp()
  const { jobs, runs } = heldJobs()
  jobs.request("gone")
  runs[0]!.reject(REFUSAL)
  await expect(jobs.requireSuccess(["gone"])).rejects.toBe(REFUSAL)
  expect(scheduler.outOfStep).toEqual([])
})

test("a caller that waits for a cancelled job waits for its replacement", async () => {
  const { scheduler, heldJobs } = setUp()
  const { jobs, runs } = heldJobs()
  jobs.request(RED)
  const settled = scheduler.settled()!
  await nextTurn()
  jobs.cancel(RED)
  jobs.request(RED)
  runs[0]!.resolve()
  await nextTurn()
  expect(Bun.peek.status(settled)).toBe("pending")
  runs[1]!.resolve()
  await settled
})

test("settled waits for a job that an earlier job of the same stage starts", async () => {
  const { scheduler, heldJobs } = setUp()
  const first = heldJobs({ stage: "passes", onEnd: () => second.jobs.request() })
  const second = heldJobs({ stage: "passes" })
  first.jobs.request()
  const settled = scheduler.settled()!
  await nextTurn()
  first.runs[0]!.resolve()
  await nextTurn()
  expect(Bun.peek.status(settled)).toBe("pending")
  second.runs[0]!.resolve()
  await settled
})

test("settled does not wait for an unawaited run", () => {
  const { scheduler, heldJobs } = setUp()
  heldJobs().jobs.request(RED, "unawaited")
  expect(scheduler.settled()).toBeNull()
})

test("networks write their tables side by side, but list conntrack one after the other", async () => {
  const { heldJobs } = setUp()
  const tables = heldJobs()
  const connections = heldJobs({ stage: "connections" })
  for (const { jobs } of [tables, connections]) for (const id of ["a", "b", "c"]) jobs.request(id)
  connections.runs[0]!.resolve()
  await nextTurn()
  expect({ tables: tables.runs.length, connections: connections.runs.length }).toEqual({ tables: 3, connections: 2 })
})

test("the cause of an outer step holds again after an inner one", () => {
  const { scheduler } = setUp()
  const report = () => scheduler.report({ findings: [{ object: "", expected: "", found: "" }], plan: "" })
  scheduler.withCause("change", () => {
    scheduler.withCause("drift", report)
    report()
  })
  expect(scheduler.repairs).toBe(1)
})

describe("a full pass over many workloads", () => {
  const endpoints = Array.from({ length: 3 * WORKLOADS_PER_SLICE }, (_, n) =>
    endpointRecord(n, RED, NODE_1, `10.65.10.${n + 2}/24`, {
      egress: { ifname: "eth1", ip: `172.18.0.${n + 2}/16`, gateway: "172.18.0.1" },
    }),
  )
  const last = endpoints.at(-1)!
  const damage: Operation = { op: "addr-del", ns: last.netns!, name: last.ifname, address: last.ip! }

  async function start() {
    const node = new FakeNode(new FakeKernel(), [networkRecord(RED, 256)], endpoints)
    node.dataplane.reconciler.reconcile()
    await node.dataplane.settled()
    return { node, kernel: node.kernel, dataplane: node.dataplane, repairs: node.dataplane.health().repairs }
  }

  test("reads their interfaces in later turns, and has repaired them when the data plane has settled", async () => {
    const { kernel, dataplane, repairs } = await start()
    kernel.host.perform(damage)
    const reads = spyOn(kernel, "observeInterface")
    dataplane.reconciler.reconcile()
    expect(reads).not.toHaveBeenCalled()
    await dataplane.settled()
    expect({ isInSync: dataplane.interfaces.isInSync(last), repairs: dataplane.health().repairs }).toEqual({
      isInSync: true,
      repairs: repairs + 1,
    })
  })

  test("keeps its cause in the later turns", async () => {
    const { kernel, dataplane, repairs } = await start()
    kernel.host.perform(damage)
    await dataplane.reconciler.applyChangedRecords(Promise.resolve())
    expect({ isInSync: dataplane.interfaces.isInSync(last), repairs: dataplane.health().repairs }).toEqual({
      isInSync: true,
      repairs,
    })
  })

  test("repairs the egress bridge in a later turn", async () => {
    const { kernel, dataplane } = await start()
    kernel.host.perform({ op: "addr-add", ns: HOST_NAMESPACE, name: EGRESS_BRIDGE_NAME, address: "10.9.9.9/24" })
    const addresses = () => kernel.observeEgress()?.bridge.addresses
    dataplane.reconciler.reconcile("drift", true)
    expect(addresses()).toContain("10.9.9.9/24")
    for (let turn = 0; turn < 5; turn++) await turnForSlice()
    expect(addresses()).toEqual(["172.18.0.1/16"])
  })

  test("writes the interface of a changed record at once", async () => {
    const { node, dataplane } = await start()
    const value = { ...last, routes: [{ dst: "10.9.0.0/16", via: "10.65.10.1" }] }
    node.apply([{ type: "endpoint", id: value.id, value }])
    dataplane.reconciler.reconcile()
    expect(dataplane.interfaces.isInSync(value)).toBe(true)
  })
})
