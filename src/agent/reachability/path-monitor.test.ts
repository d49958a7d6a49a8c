import { beforeEach, expect, test } from "bun:test"
import { PATH_CHECK_INTERVAL_MS, PATH_TURN_MS, PATHS_PER_TURN_MAX } from "./path-monitor.ts"
import { silentLog } from "../../base/log.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import type { Catalog, Change } from "../../model/catalog.ts"
import type { ProbeView } from "../../model/diagnostics/probe.ts"
import { catalogOf, endpointRecord, networkRecord, NODE_1, NODE_2, nodeRecord, RED } from "../../overlay/fixture.ts"
import { EventBus } from "../events/event-bus.ts"
import { PathMonitor } from "./path-monitor.ts"

const OPEN = { small: true, full: true }
const SHUT = { small: false, full: false }
const EATEN = { small: true, full: false }

let clock: ManualClock
let catalog: Catalog
let probed: string[]
let emitted: string[]
let outbound: ProbeView["there"]
let back: ProbeView["back"]
/** Results of the next probes, in place of `outbound`. */
let spoiled: ProbeView["there"][]
let watch: PathMonitor

function change(...changes: Change[]): void {
  catalog.apply({ revision: catalog.revision + 1, snapshot: false, changes })
}

/** Advances the clock and lets pending promises settle. */
async function pass(ms: number): Promise<string[]> {
  probed.length = 0
  for (let left = ms; left > 0; left -= PATH_TURN_MS) {
    clock.advance(Math.min(left, PATH_TURN_MS))
    await Bun.sleep(0)
  }
  return [...probed]
}

beforeEach(() => {
  clock = new ManualClock()
  catalog = catalogOf({
    nodes: [nodeRecord(NODE_1, "192.168.1.51"), nodeRecord(NODE_2, "192.168.1.52")],
    networks: [networkRecord(RED, 256)],
    endpoints: [endpointRecord(1, RED, NODE_1, "10.65.10.2/24")],
  })
  change({ type: "alive", id: NODE_2, value: true })
  probed = []
  spoiled = []
  emitted = []
  outbound = OPEN
  back = OPEN
  const events = new EventBus(clock, silentLog, "h1")
  events.subscribe(({ type }) => void emitted.push(type))
  const view = { ms: 1, clockAheadMs: 0, refused: null, largest: 1300 }
  const prober = {
    probe: async (nodes: readonly { name: string; address: string }[], { full = 0 } = {}) =>
      nodes.map(({ name, address }) => {
        probed.push(`${name} ${full}`)
        return { ...view, node: name, address, there: spoiled.shift() ?? outbound, back, mtu: full }
      }),
  }
  watch = new PathMonitor({ catalog, nodeId: NODE_1, prober, events, clock })
  watch.catalogSynced()
})

const other = endpointRecord(2, RED, NODE_2, "10.65.10.3/24")
const share = () => change({ type: "endpoint", id: other.id, value: other })

test("checks only nodes of shared networks, a new one in the next turn", async () => {
  expect(await pass(PATH_CHECK_INTERVAL_MS)).toEqual([])
  share()
  expect(await pass(PATH_TURN_MS)).toEqual(["node-2 1450"])
  expect(await pass(PATH_CHECK_INTERVAL_MS - PATH_TURN_MS)).toEqual([])
  expect(await pass(PATH_TURN_MS)).toEqual(["node-2 1450"])
})

test("a changed address or MTU is checked at once, a failed node is not", async () => {
  share()
  await pass(PATH_TURN_MS)
  change({ type: "node", id: NODE_2, value: nodeRecord(NODE_2, "192.168.1.99", { underlayMtu: 1400 }) })
  expect(await pass(PATH_TURN_MS)).toEqual(["node-2 1350"])
  change({ type: "alive", id: NODE_2, value: null })
  expect(await pass(2 * PATH_CHECK_INTERVAL_MS)).toEqual([])
})

test("a path that drops full-size frames is a warning until it carries them again (pain 20)", async () => {
  outbound = EATEN
  share()
  await pass(PATH_TURN_MS)
  expect(watch.problems().map(({ code, level, message }) => `${level} ${code}: ${message}`)).toEqual([
    "warning path_mtu: full-size frames (MTU 1450) from node-1 to node-2 are lost, small ones pass; the largest that passes is 1300",
  ])
  await pass(PATH_TURN_MS)
  outbound = OPEN
  await pass(PATH_TURN_MS)
  expect(watch.problems()).toEqual([])
  expect(emitted).toEqual(["path_mtu", "path_open"])
})

test("a single missing answer does not clear a fault", async () => {
  outbound = EATEN
  share()
  await pass(PATH_TURN_MS)
  outbound = { small: null, full: null }
  back = { small: null, full: null }
  await pass(PATH_TURN_MS)
  expect(watch.problems().map(({ code }) => code)).toEqual(["path_mtu"])
  expect(emitted).toEqual(["path_mtu"])
  outbound = OPEN
  back = OPEN
  await pass(PATH_TURN_MS)
  expect(watch.problems()).toEqual([])
  expect(emitted).toEqual(["path_mtu", "path_open"])
})

test("the fault of a node that is gone, or shares no network any more, is forgotten", async () => {
  outbound = { small: false, full: false }
  share()
  await pass(PATH_TURN_MS)
  expect(watch.problems().map(({ code }) => code)).toEqual(["path_blocked"])
  change({ type: "endpoint", id: other.id, value: null })
  await pass(PATH_TURN_MS)
  expect(watch.problems()).toEqual([])
})

test("a path that breaks after it worked is an error within 20 s, until the turn after its repair", async () => {
  share()
  await pass(PATH_TURN_MS)
  back = SHUT
  await pass(20_000)
  expect(watch.problems().map(({ code, level }) => `${level} ${code}`)).toEqual(["error path_blocked"])
  back = OPEN
  await pass(PATH_TURN_MS)
  expect(watch.problems()).toEqual([])
})

test("one spoiled probe is not a fault", async () => {
  spoiled = [SHUT]
  share()
  await pass(PATH_TURN_MS)
  expect([spoiled, watch.problems(), emitted]).toEqual([[], [], []])
})

test("a turn has a bounded number of probes, and every path gets its turn", async () => {
  const count = 4 * PATHS_PER_TURN_MAX
  for (let n = 0; n < count; n++) {
    const id = n.toString(16).padStart(64, "a")
    const endpoint = endpointRecord(n + 10, RED, id, `10.65.10.${n + 10}/24`)
    change(
      { type: "node", id, value: nodeRecord(id, `192.168.2.${n + 1}`, { name: `peer-${n}` }) },
      { type: "alive", id, value: true },
      { type: "endpoint", id: endpoint.id, value: endpoint },
    )
  }
  for (const _ of ["new", "known"]) {
    const all = await pass(4 * PATH_TURN_MS)
    expect([all.length, new Set(all).size]).toEqual([count, count])
  }
})
