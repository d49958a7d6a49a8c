/** A node's registrations over time and through failures: a manual clock, scripted probes, and a real cluster. */
import { afterEach, beforeEach, expect, test } from "bun:test"
import { Readable } from "node:stream"
import { Checker, type ProbeResult, REGISTRY_PROBES_RUNNING_MAX } from "../../src/agent/checks/checker.ts"
import { WRITE_RETRY_MS } from "../../src/agent/registry/entries-writer.ts"
import { LocalRegistry, type LocalRegistryOptions } from "../../src/agent/registry/local-registry.ts"
import { Fields } from "../../src/api/consul/registry/fields.ts"
import { parseEmbeddedChecks } from "../../src/api/consul/registry/parse-check.ts"
import { parseService } from "../../src/api/consul/registry/parse-service.ts"
import { silentLog } from "../../src/base/log.ts"
import { ManualClock } from "../../src/base/manual-clock.ts"
import { allRecords, encode, readRecord, writeRecord } from "../../src/cluster/records.ts"
import { Entries } from "../../src/cluster/registry/entries.ts"
import type { Answer } from "../../src/cluster/rpc/methods.ts"
import { systemRandom } from "../../src/linux/runtime/system-clock.ts"
import { REGISTRY_PREFIX } from "../../src/model/registry/keys.ts"
import { NODE_ENTRIES_MAX } from "../../src/model/registry/records.ts"
import { noLeader, outcomeUnknown } from "../../src/store/errors.ts"
import { type Fixture, openFixture, SELF } from "./api-fixture.ts"

let f: Fixture
let clock: ManualClock
let registry: LocalRegistry
/** Stands between the node and the cluster. */
let link: <T>(call: () => Promise<T>) => Promise<T>
let probe: () => Promise<ProbeResult>
/** What a server answers without a leader; null if none is reached. */
let unconfirmed: Answer<"listEntries"> | null
let calls = 0

function start(mayHaveEntries = true): void {
  const through = <T>(call: () => Promise<T>) => {
    calls++
    return link(call).finally(() => calls--)
  }
  const cluster: LocalRegistryOptions["cluster"] = {
    listStaleEntries: async () => unconfirmed ?? Promise.reject(noLeader("write")),
    listEntries: (params) => through(() => f.node.cluster.listEntries(params)),
    changeEntries: (params) => through(() => f.node.cluster.changeEntries(params)),
  }
  const context = { nodeId: SELF, clusterState: f.node.clusterState, clock, random: systemRandom, log: silentLog }
  registry = new LocalRegistry({
    onStored() {},
    ...context,
    cluster,
    mayHaveEntries,
    checker: new Checker(clock),
    probe: () => probe(),
  })
  registry.clusterStateSynced()
}

beforeEach(async () => {
  f = await openFixture()
  const operations = writeRecord("nodes", { ...readRecord(f.store, "nodes", SELF)!, version: "0.7.0" })
  await f.node.waitForRevision((await f.store.transact({ operations })).revision)
  clock = new ManualClock()
  link = (call) => call()
  unconfirmed = null
  start()
})
afterEach(() => f.close())

/** Also runs what is due at once afterwards. */
async function pass(ms: number): Promise<void> {
  clock.advance(ms)
  do {
    clock.advance(0)
    await new Promise(setImmediate)
  } while (calls > 0 || clock.next() === clock.monotonic())
}

function register(Name: string, Check?: object): Promise<void> {
  const fields = Fields.of(encode({ Name, Check }))
  const service = parseService(fields, "Name")
  return registry.register(service, parseEmbeddedChecks(fields, service))
}

const names = () => [...allRecords(f.store, "instances")].map(({ service }) => service.ID)
const stored = () => [...allRecords(f.store, "checks")].map(({ check }) => `${check.Status} ${check.Output}`.trim())
const PROBED = { TCP: "127.0.0.1:1", Interval: "1s" }

test("a TTL ends one period after the last update or registration, also a long one", async () => {
  const check = { TTL: "1000h", Status: "passing" }
  const almost = 1_000 * 3_600_000 - 1
  await register("web", check)
  const { revision } = f.store
  await pass(almost)
  await registry.update("service:web", "passing", "new output")
  await pass(almost)
  await register("web", check)
  await pass(almost)
  expect(f.store.revision).toBe(revision)
  await pass(1)
  expect(stored()).toEqual(["critical TTL expired"])
  await registry.update("service:web", "critical", "still")
  await registry.update("service:web", "passing", "back")
  expect(stored()).toEqual(["passing back"])
  await pass(almost + 1)
  expect(stored()).toEqual(["critical TTL expired"])
})

test("an instance goes when its check has been critical for the time without a break", async () => {
  await register("web", { TTL: "1h", DeregisterCriticalServiceAfter: "10s" })
  await pass(9_999)
  await registry.update("service:web", "warning", "")
  await registry.update("service:web", "critical", "")
  await pass(9_999)
  await registry.update("service:web", "critical", "again")
  expect(names()).toEqual(["web"])
  await pass(1)
  expect([names(), stored(), (await registry.read()).checks(), clock.timers]).toEqual([[], [], [], 0])
})

test("a status changes after its number of results in a row, and only that is written", async () => {
  await register("web", { ...PROBED, SuccessBeforePassing: 2, FailuresBeforeWarning: 2, FailuresBeforeCritical: 3 })
  const { revision } = f.store
  let statuses = ""
  for (const [index, result] of [..."+-++++-+---++"].entries()) {
    probe = async () => ({ isPassing: result === "+", output: `probe ${index}` })
    await pass(clock.next()! - clock.monotonic())
    statuses += stored()[0]![0]
  }
  expect([statuses, f.store.revision - revision]).toEqual(["cccppppppwccp", 4])
})

test("many checks: bounded probes, shared commits, and a restart that resumes them", async () => {
  const waiting: (() => void)[] = []
  probe = () => new Promise((resolve) => waiting.push(() => resolve({ isPassing: true, output: "" })))
  const { revision } = f.store
  await Promise.all(Array.from({ length: 300 }, (_, n) => register(`s${n}`, PROBED)))
  await pass(1_000)
  expect(waiting).toHaveLength(REGISTRY_PROBES_RUNNING_MAX)
  while (waiting.length > 0) {
    for (const end of waiting.splice(0)) end()
    await pass(0)
  }
  expect(stored()).toEqual(Array(300).fill("passing"))
  expect(f.store.revision - revision).toBeLessThan(15)
  const before = (await registry.read()).checks()
  registry.close()
  start()
  await pass(0)
  expect((await registry.read()).checks().toSorted((a, b) => a.Name.localeCompare(b.Name))).toEqual(
    before.toSorted((a, b) => a.Name.localeCompare(b.Name)),
  )
})

test("an instance that is deregistered and registered at once is a new one", async () => {
  await register("web", { TTL: "1h", Status: "passing" })
  await Promise.all([register("first"), registry.deregisterService("web"), register("web", { TTL: "1h" })])
  await pass(0)
  expect(stored()).toEqual(["critical"])
})

test("without a leader updates go on, registrations fail, and the last status is stored later", async () => {
  await register("web", { TTL: "1h" })
  link = () => Promise.reject(noLeader("write"))
  await expect(register("db")).rejects.toMatchObject({ code: "no_leader" })
  await registry.update("service:web", "passing", "one")
  await registry.update("service:web", "warning", "two")
  await pass(WRITE_RETRY_MS)
  expect((await registry.read()).checks()).toMatchObject([{ Status: "warning" }])
  expect(registry.problems()).toMatchObject([{ code: "check_status_unstored" }])
  link = (call) => call()
  await pass(WRITE_RETRY_MS)
  expect([names(), stored(), registry.problems()]).toEqual([["web"], ["warning two"], []])
})

test("a start without a server lists nothing only if nothing was registered", async () => {
  link = () => Promise.reject(noLeader("write"))
  start(false)
  expect((await registry.read()).instances()).toEqual([])
  start(true)
  await expect(registry.read()).rejects.toMatchObject({ code: "no_leader" })
})

test("a start without a leader runs the checks of a server's state, which the leader's then corrects", async () => {
  for (const name of ["gone", "newer", "updated"]) await register(name, { TTL: "1h" })
  unconfirmed = await f.node.cluster.listStaleEntries({ nodeId: SELF, after: null })
  await registry.deregisterService("gone")
  await register("added", { TTL: "1h" })
  await registry.update("service:newer", "passing", "")
  registry.close()
  link = () => Promise.reject(noLeader("write"))
  start()
  const listed = async () => (await registry.read()).checks().map((each) => `${each.ServiceID} ${each.Status}`)
  await registry.update("service:updated", "warning", "")
  expect(await listed()).toEqual(["gone critical", "newer critical", "updated warning"])
  await expect(register("db")).rejects.toMatchObject({ code: "no_leader" })
  link = (call) => call()
  await pass(WRITE_RETRY_MS)
  expect(await listed()).toEqual(["newer passing", "updated warning", "added critical"])
  expect([names(), stored()]).toEqual([
    ["added", "newer", "updated"],
    ["critical", "passing", "warning"],
  ])
  expect((await registry.read()).instance("gone")).toBeUndefined()
})

test("a change whose answer was lost is undone, and one that arrives late is refused", async () => {
  await register("web")
  link = (call) => call().then(() => Promise.reject(outcomeUnknown()))
  await expect(register("done")).rejects.toThrow("may have been done")
  expect(names()).toEqual(["done", "web"])
  link = (call) => call()
  await pass(WRITE_RETRY_MS)
  expect(names()).toEqual(["web"])
  let late!: () => Promise<unknown>
  link = (call) => {
    late = call
    return Promise.reject(outcomeUnknown())
  }
  await expect(register("late")).rejects.toThrow("may have been done")
  link = (call) => call()
  await pass(WRITE_RETRY_MS)
  await expect(late()).rejects.toMatchObject({ code: "registry_outdated" })
})

test("after a rollback of the store the node's entries are stored again; without one nothing is written", async () => {
  for (const name of ["kept", "removed"]) await register(name, { TTL: "1h" })
  const scope = { areas: [REGISTRY_PREFIX] }
  const saved = await Array.fromAsync(f.store.exportSnapshot(scope).chunks)
  await registry.deregisterService("removed")
  await register("new", { TTL: "1h" })
  await registry.update("service:kept", "passing", "")
  const afterSnapshot = () => {
    registry.applyBatch({ revision: 1, snapshot: true, changes: [] })
    return pass(0)
  }
  const { revision } = f.store
  await afterSnapshot()
  expect(f.store.revision).toBe(revision)
  await f.store.importSnapshot(Readable.from(saved), scope)
  expect(names()).toEqual(["kept", "removed"])
  await afterSnapshot()
  expect([names(), stored()]).toEqual([
    ["kept", "new"],
    ["passing", "critical"],
  ])
})

test("a node that leaves takes its entries along", async () => {
  await register("web", { TTL: "1h" })
  await f.node.cluster.removeNode({ id: SELF, leave: true })
  expect(f.store.range(REGISTRY_PREFIX).entries).toEqual([])
  await expect(register("db")).rejects.toMatchObject({ code: "not_member" })
})

test("a full node takes changes, but no further instance", () => {
  const entries = new Entries()
  const service = parseService(Fields.of(encode({ Name: "s" })), "Name")
  for (let n = 0; n < NODE_ENTRIES_MAX; n++) entries.putInstance({ ...service, ID: String(n) })
  entries.putInstance({ ...service, ID: "0", Port: 1 })
  expect(() => entries.putInstance(service)).toThrow("already has 10000 instances")
})

test("a link-local or multicast target is refused when its check is parsed", () => {
  for (const target of [{ HTTP: "http://169.254.1.1/" }, { TCP: "[ff02::1]:80" }]) {
    const fields = Fields.of(encode({ Name: "web", Check: { ...target, Interval: "1s" } }))
    expect(() => parseEmbeddedChecks(fields, parseService(fields, "Name"))).toThrow("checks may not probe")
  }
})

test("a node that loses the tenant default drops its entries instead of storing them again", async () => {
  await register("web", { TTL: "10s" })
  const before = readRecord(f.store, "nodes", SELF)!
  await f.store.transact({ operations: [{ op: "deletePrefix", prefix: REGISTRY_PREFIX }] })
  const operations = writeRecord("nodes", { ...before, tenants: ["acme"] }, before)
  const { revision } = await f.store.transact({ operations })
  await f.node.waitForRevision(revision)
  registry.applyBatch({ revision, snapshot: true, changes: [] })
  await pass(0)
  expect([registry.hasEntries, f.store.range(REGISTRY_PREFIX, { limit: 1 }).entries]).toEqual([false, []])
})
