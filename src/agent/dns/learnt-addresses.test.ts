import { afterEach, beforeEach, expect, test } from "bun:test"
import { writeFileSync } from "node:fs"
import { NAMES_PER_ADDRESS_MAX } from "../../dns/answered-names.ts"
import { LEARNT_LIFETIME_MS } from "../../model/kernel/edge.ts"
import { STATE_FILES } from "../host/data-files.ts"
import { APP, EgressWorld, JOB } from "./fixture.ts"
import { LearntAddresses, PAIRS_MAX, RENEWAL_MS, REPEAT_MS } from "./learnt-addresses.ts"

let edge: EgressWorld
let learnt: LearntAddresses

beforeEach(() => {
  edge = new EgressWorld()
  learnt = new LearntAddresses({ ...edge.context, pairsMax: { workload: 3, node: 4 } })
  edge.populate({ closedEgress: true }, ["dns:*.test"])
  learnt.clusterStateSynced()
})
afterEach(() => {
  learnt.close()
  edge[Symbol.dispose]()
})

const element = (host: number, workload = "app") => `${workload} dns:*.test 203.0.113.${host}`
const inKernel = () => [...edge.learnt.keys()].sort()
const files = () => edge.context.stateFiles.list(STATE_FILES.answers)
const answered = (id = APP.id) => [...edge.answered(edge.workloadOf(id)!)]

function answer(hosts: number[], { id } = APP): void {
  for (const host of hosts) learnt.add(edge.workloadOf(id)!, "a.test", [`203.0.113.${host}`])
}

function restart(meanwhile = () => {}): void {
  learnt.close()
  meanwhile()
  learnt = new LearntAddresses({ ...edge.context, pairsMax: PAIRS_MAX })
}

test("a private address is kept for flows, but never opened", () => {
  learnt.add(edge.workloadOf(APP.id)!, "nas.test", ["192.168.1.20", "fd00::1", "::ffff:c0a8:114"])
  const names = learnt.namesAt(APP.id, "192.168.1.20", edge.context.clock.now())
  expect({ names, open: inKernel(), later: answered() }).toEqual({ names: ["nas.test"], open: [], later: [] })
})

test("a repeated answer restores an address that the kernel has lost", () => {
  answer([1])
  edge.learnt.clear()
  edge.context.clock.advance(REPEAT_MS)
  answer([1])
  expect(inKernel()).toEqual([element(1)])
})

test("a repeated answer renews its address", () => {
  answer([1])
  edge.context.clock.advance(RENEWAL_MS + 1)
  answer([1])
  expect(edge.learnt.get(element(1))).toBe(edge.context.clock.now())
})

test("a workload at its quota loses the address with the oldest answer", () => {
  answer([1, 2, 3])
  edge.context.clock.advance(REPEAT_MS)
  answer([1, 4])
  expect(inKernel()).toEqual([element(1), element(3), element(4)])
})

test("a packet saves an address from eviction", () => {
  answer([1, 2, 3])
  edge.context.clock.advance(1_000)
  edge.learnt.set(element(1), edge.context.clock.now())
  answer([4])
  expect(inKernel()).toEqual([element(1), element(3), element(4)])
})

test("a full node takes the room from its largest workload", () => {
  answer([1], JOB)
  answer([1, 2, 3])
  answer([2], JOB)
  expect(inKernel()).toEqual([element(2), element(3), element(1, "job"), element(2, "job")])
})

test("an address keeps a bounded number of names", () => {
  restart()
  for (let n = 0; n <= NAMES_PER_ADDRESS_MAX; n++) learnt.add(edge.workloadOf(APP.id)!, `n${n}.test`, ["203.0.113.1"])
  expect({ names: answered().length, first: answered()[0]?.name }).toEqual({
    names: NAMES_PER_ADDRESS_MAX,
    first: "n1.test",
  })
})

test("answers outlast the daemon with their remaining lifetime", () => {
  answer([1])
  restart(() => edge.context.clock.advance(5_000))
  expect(answered()).toEqual([{ name: "a.test", address: "203.0.113.1", leftMs: LEARNT_LIFETIME_MS - 5_000 }])
})

test("answers outlast the endpoint by which they came", () => {
  answer([1])
  edge.change({ type: "endpoint", id: "second", value: { ...APP, id: "second" } })
  edge.change({ type: "endpoint", id: APP.id, value: null })
  restart()
  expect(answered("second")).toMatchObject([{ address: "203.0.113.1" }])
})

test("a damaged file is reported, and closes no address", async () => {
  const { stateFiles } = edge.context
  answer([1])
  restart(() => writeFileSync(stateFiles.pathOf(STATE_FILES.answers, files()[0]), "{"))
  learnt.clusterStateSynced()
  await learnt.sweep()
  expect({ open: inKernel(), problems: stateFiles.damaged.problems().length }).toEqual({
    open: [element(1)],
    problems: 1,
  })
})

test("an address expires unless packets have renewed it", async () => {
  answer([1, 2])
  restart(() => edge.context.clock.advance(LEARNT_LIFETIME_MS))
  edge.learnt.set(element(2), edge.context.clock.now())
  learnt.clusterStateSynced()
  await learnt.sweep()
  expect({ open: inKernel(), kept: answered().length }).toEqual({ open: [element(2)], kept: 1 })
})

test("the file of an ended workload is removed, but only with a current cluster state", async () => {
  const filesAfterSweeps = async () => {
    await learnt.sweep()
    await learnt.sweep()
    return files().length
  }
  answer([1])
  restart(() => edge.change({ type: "endpoint", id: APP.id, value: null }))
  const early = await filesAfterSweeps()
  learnt.clusterStateSynced()
  expect({ early, synced: await filesAfterSweeps() }).toEqual({ early: 1, synced: 0 })
})

test("an address in use keeps an old name when another name leads to it", () => {
  answer([1])
  restart(() => edge.context.clock.advance(LEARNT_LIFETIME_MS + 1))
  learnt.notePacket(APP.id, "203.0.113.1", edge.context.clock.now())
  learnt.add(edge.workloadOf(APP.id)!, "b.test", ["203.0.113.1"])
  expect(answered().map(({ name }) => name)).toEqual(["a.test", "b.test"])
})
