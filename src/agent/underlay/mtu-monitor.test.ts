import { beforeEach, expect, test } from "bun:test"
import type { Clock } from "../../base/clock.ts"
import { silentLog } from "../../base/log.ts"
import { ClusterState } from "../../model/cluster-state.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import type { HostFacts, PathMtu } from "../../model/kernel/observed.ts"
import { nodeRecord } from "../../overlay/fixture.ts"
import { MtuMonitor } from "./mtu-monitor.ts"
import { nextTurn } from "../../../test/support/wait.ts"

const HERE = "1".repeat(64)
const FACTS: HostFacts = {
  links: [{ name: "eth0", mtu: 9000, up: true }],
  addresses: [{ device: "eth0", address: "192.168.1.51/24" }],
  routes: [],
  forwarding: false,
  forwardingDevices: [],
  switchedDevices: [],
}

let clusterState: ClusterState
let pathMtus: Map<string, PathMtu>
let reported: number[]
let failing: boolean
let turn: () => void
let underlay: MtuMonitor

function put(...nodes: NodeRecord[]): void {
  const changes = nodes.map((value) => ({ type: "node" as const, id: value.id, value }))
  clusterState.apply({ revision: clusterState.revision + 1, snapshot: false, changes })
}

const node = (n: number, given: Partial<NodeRecord> = {}) =>
  nodeRecord(String(n).repeat(64), `192.168.1.${50 + n}`, given)

/** Runs the next check and returns what was reported. */
async function runCheck(): Promise<number[]> {
  reported.length = 0
  turn()
  await nextTurn()
  return [...reported]
}

beforeEach(() => {
  clusterState = new ClusterState()
  pathMtus = new Map()
  reported = []
  failing = false
  const after = (_: number, then: () => void) => {
    turn = then
    return () => {}
  }
  const clock = { after, monotonic: () => 0 } as unknown as Clock
  underlay = new MtuMonitor({
    kernel: { hostFacts: () => FACTS, pathMtu: (_, to) => pathMtus.get(to) ?? null },
    clusterState,
    nodeId: HERE,
    cluster: {
      updateNode: async ({ id, facts: { underlayMtu } }) => {
        if (failing) throw new Error("no server")
        reported.push(underlayMtu!)
        put({ ...clusterState.nodes.get(id)!, underlayMtu: underlayMtu! })
        return { revision: clusterState.revision }
      },
    },
    clock,
    log: silentLog,
  })
  underlay.clusterStateSynced()
})

test("a single node uses its own device, jumbo frames included", async () => {
  expect(await runCheck()).toEqual([])
  put(node(1))
  expect(await runCheck()).toEqual([9000])
  expect(await runCheck()).toEqual([])
})

test("so does a node whose peers all have the other address family", async () => {
  put(node(1), node(2, { address: "fd00::2" }))
  expect(await runCheck()).toEqual([9000])
})

test("uses the smallest MTU of the paths to all members, and follows changes", async () => {
  put(node(1), node(2), node(3), node(4, { state: "left" }))
  pathMtus.set("192.168.1.52", { mtu: 9000, refused: null })
  pathMtus.set("192.168.1.53", { mtu: 1400, refused: null })
  pathMtus.set("192.168.1.54", { mtu: 576, refused: null })
  expect(await runCheck()).toEqual([1400])
  pathMtus.set("192.168.1.53", { mtu: 9000, refused: null })
  expect(await runCheck()).toEqual([9000])
  put(node(3, { state: "left" }))
  pathMtus.set("192.168.1.53", { mtu: 600, refused: null })
  expect(await runCheck()).toEqual([])
})

test("a path without a route keeps its last MTU", async () => {
  put(node(1, { underlayMtu: 1350 }), node(2))
  expect(await runCheck()).toEqual([])
  pathMtus.set("192.168.1.52", { mtu: 1450, refused: null })
  expect(await runCheck()).toEqual([1450])
  pathMtus.clear()
  expect(await runCheck()).toEqual([])
})

test("a failed report is repeated by the next check", async () => {
  put(node(1), node(2))
  pathMtus.set("192.168.1.52", { mtu: 1400, refused: null })
  failing = true
  expect(await runCheck()).toEqual([])
  failing = false
  expect(await runCheck()).toEqual([1400])
})

test("a router that refuses full-size packets is a warning and does not change the MTU", async () => {
  put(node(1), node(2))
  pathMtus.set("192.168.1.52", { mtu: 1500, refused: 1400 })
  expect(await runCheck()).toEqual([])
  expect(underlay.problems().map(({ code, message, level }) => `${level} ${code}: ${message}`)).toEqual([
    "warning path_too_narrow: the path to node node-2 (192.168.1.52) has an MTU of 1400, this host uses 1500",
  ])
})

test("checks many members in turns", async () => {
  const many = Array.from({ length: 300 }, (_, n) => {
    return nodeRecord(`${n}`.padStart(64, "f"), `10.0.${n >> 8}.${n & 255}`)
  })
  put(node(1), ...many)
  for (const { address } of many) pathMtus.set(address, { mtu: 1500, refused: null })
  pathMtus.set(many[299]!.address, { mtu: 1300, refused: null })
  expect(await runCheck()).toEqual([])
  expect(await runCheck()).toEqual([1300])
})
