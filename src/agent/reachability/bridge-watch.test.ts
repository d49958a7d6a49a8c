/** When the bridges of networks are probed, and what follows from the outcomes. */
import { expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import type { BridgeCrossing, CrossingOutcome } from "../../kernel/kernel.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { clusterStateOf, endpointRecord, NODE_1, NODE_2, networkRecord, nodeRecord } from "../../overlay/fixture.ts"
import { passTime } from "../observations/test-time.ts"
import { PROBED_PORTS_MAX } from "./bridge-check.ts"
import { BRIDGE_TURN_MS, BRIDGES_PER_TURN_MAX, BridgeWatch, LOOK_PAUSE_MS } from "./bridge-watch.ts"

const RULE = { text: "a rule drops it", hint: "list the rule" }

function start({
  networks = 1,
  workloads = 2,
  remote = 0,
  isRestart = false,
  fields = {} as Partial<NetworkRecord>,
} = {}) {
  const clock = new ManualClock()
  const ids = Array.from({ length: networks }, (_, at) => `${at + 1}`.padEnd(64, "a"))
  const endpointsOf = (id: string, network: number) =>
    Array.from({ length: workloads + remote }, (_, at) =>
      endpointRecord(network * 100 + at + 1, id, at < workloads ? NODE_1 : NODE_2, `10.65.10.${at + 2}/24`, {
        workload: `w${at}`,
        netns: `/run/netns/w${at}`,
      }),
    )
  const host = {
    outcome: (_: BridgeCrossing): CrossingOutcome => "passed",
    downPort: "",
    isBusy: false,
    hasFaults: false,
    hasTraffic: true,
  }
  let isStarted = isRestart
  const probes: (readonly BridgeCrossing[])[] = []
  const looks: boolean[] = []
  const watch = new BridgeWatch({
    clock,
    nodeId: NODE_1,
    clusterState: clusterStateOf({
      nodes: [nodeRecord(NODE_1, "192.168.1.51"), nodeRecord(NODE_2, "192.168.1.52")],
      networks: ids.map((id, at) => networkRecord(id, 256 + at, { name: `net${at}`, ...fields })),
      endpoints: ids.flatMap(endpointsOf),
    }),
    kernel: {
      bridgeProber: {
        activity: () => `${host.hasTraffic && clock.monotonic()}`,
        vxlanFrames: () => 0,
        isConnected: (_, { port }) => port !== host.downPort,
        cross(_, crossings) {
          probes.push(crossings)
          return crossings.map(host.outcome)
        },
      },
    },
    dataplane: {
      networks: { ids: () => (isStarted ? ids : []) },
      settled: () => (host.isBusy ? Promise.resolve() : null),
      hasCurrentRules: true,
    },
    causes: { find: async () => RULE },
    hasInjectedFaults: () => host.hasFaults,
    onLook: (_, isActive) => void looks.push(isActive),
  })
  watch.clusterStateSynced()
  isStarted = true
  const pass = (ms: number) => passTime(clock, ms)
  const seen = () => ({ states: watch.observations().map(({ state }) => state), problems: watch.problems() })
  return { host, probes, looks, pass, seen }
}

test("lost frames are an error with the symptom and the cause, which ends with the cure", async () => {
  const { host, pass, seen } = start()
  await pass(BRIDGE_TURN_MS + 1)
  expect(seen()).toEqual({ states: ["working"], problems: [] })
  host.outcome = ({ exit, probe }) => (exit.port === "veth3" && probe.kind === "udp" ? "lost" : "passed")
  await pass(15_000)
  const message = "network net0: its bridge on this node loses frames from w0 to w1 (UDP in IPv4): a rule drops it"
  const problem = { code: "bridge_blocked", level: "error", message, hint: RULE.hint }
  expect(seen()).toMatchObject({ states: ["failing"], problems: [problem] })
  host.outcome = () => "passed"
  await pass(6_000)
  expect(seen()).toEqual({ states: ["working"], problems: [] })
})

test.each([
  ["a full queue", "queued", {}],
  ["workloads that cannot send", "unsent", {}],
  ["an interface that is down", "lost", { downPort: "veth3" }],
  ["a change of ovl's own", "lost", { isBusy: true }],
  ["a fault of the lab", "lost", { hasFaults: true }],
] as const)("a bridge is not observed with %s", async (_, outcome, change) => {
  const { host, pass, seen } = start()
  Object.assign(host, change, { outcome: () => outcome })
  await pass(60_000)
  expect(seen()).toEqual({ states: ["not_observed"], problems: [] })
})

test.each([{}, { flows: true }] as const)(
  "a rule against invalid packets is no failure on a network with %j",
  async (fields) => {
    const { host, pass, seen } = start({ fields })
    host.outcome = ({ probe }) => (probe.isValid ? "passed" : "lost")
    await pass(30_000)
    expect(seen()).toEqual({ states: ["working"], problems: [] })
  },
)

test("a closed network gets only the probes that its rules pass, and is not called working", async () => {
  const { probes, pass, seen } = start({ fields: { closed: true } })
  await pass(BRIDGE_TURN_MS + 1)
  const sent = new Set(probes.flat().map(({ probe }) => probe.kind))
  expect({ sent, states: seen().states }).toEqual({ sent: new Set(["neighbour"]), states: ["not_observed"] })
})

test("a single workload is probed only against the vxlan device, if the network is on another node too", async () => {
  const alone = start({ workloads: 1 })
  const shared = start({ workloads: 1, remote: 1 })
  for (const { pass } of [alone, shared]) await pass(BRIDGE_TURN_MS + 1)
  const legs = new Set(shared.probes.flat().map(({ entry, exit }) => `${entry.port} ${exit.port}`))
  expect({ alone: alone.seen().states, legs }).toEqual({ alone: [], legs: new Set(["veth2 vxlan1", "vxlan1 veth2"]) })
})

test.each([
  ["a new bridge is probed once", false, 1],
  ["a bridge from before the daemon's start is not probed", true, 0],
])("%s until it carries traffic", async (_, isRestart, count) => {
  const { host, probes, pass } = start({ isRestart })
  host.hasTraffic = false
  await pass(120_001)
  expect(probes).toHaveLength(count)
  host.hasTraffic = true
  await pass(BRIDGE_TURN_MS)
  expect(probes).toHaveLength(count + 1)
})

test("one turn looks at many idle networks, also with a single workload, and tells when their traffic begins", async () => {
  const { host, looks, pass } = start({ networks: 20, workloads: 1 })
  host.hasTraffic = false
  await pass(4 * BRIDGE_TURN_MS - 1)
  looks.length = 0
  await pass(BRIDGE_TURN_MS)
  const idle = looks.splice(0)
  host.hasTraffic = true
  await pass(BRIDGE_TURN_MS)
  expect({ idle, busy: looks }).toEqual({ idle: Array(20).fill(false), busy: Array(BRIDGES_PER_TURN_MAX).fill(true) })
})

test("a turn's work is bounded, and successive turns reach every network and port", async () => {
  const { probes, pass, seen } = start({ networks: 9, workloads: 20 })
  await pass(2 * BRIDGE_TURN_MS - 1)
  const ports = () => new Set(probes.flat().map(({ exit }) => exit.port)).size
  expect({ probes: probes.length, ports: ports() }).toEqual({ probes: BRIDGES_PER_TURN_MAX, ports: PROBED_PORTS_MAX })
  await pass(5 * BRIDGE_TURN_MS)
  expect({ ports: ports(), states: new Set(seen().states) }).toEqual({ ports: 20, states: new Set(["working"]) })
})

test("the networks of a turn are probed one at a time, so that other work runs between them", async () => {
  const { probes, pass } = start({ networks: 3 })
  const counts: number[] = []
  for (const ms of [BRIDGE_TURN_MS + 1, LOOK_PAUSE_MS, LOOK_PAUSE_MS]) {
    await pass(ms)
    counts.push(probes.length)
  }
  expect(counts).toEqual([1, 2, 3])
})
