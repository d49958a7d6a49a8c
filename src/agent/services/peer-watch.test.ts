import { expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import { ClusterState, type Change } from "../../model/cluster-state.ts"
import { serviceRecord } from "../../model/services/fixture.ts"
import { decodeHealth, type HealthPacket, memberTag, PART_MAX_ENTRIES } from "../../model/services/health-packet.ts"
import { memberId } from "../../model/services/service.ts"
import { ServiceTracker } from "../../model/services/tracker.ts"
import { endpointRecord, networkRecord, NODE_1, NODE_2, nodeRecord, RED } from "../../overlay/fixture.ts"
import { HealthAnswers } from "./health-answers.ts"
import type { PeerPath } from "./peer-paths.ts"
import { ASK_TURNS, LOST_TURNS, PeerState, SILENT_TURNS, TURN_MS } from "./peer-state.ts"
import { PeerWatch } from "./peer-watch.ts"

const web = serviceRecord(1, RED, { select: "any" })
const SECOND_MS = ASK_TURNS * TURN_MS

/** Sets up two nodes: this node has one service member, and the other node has `count` members. */
function world(count: number, saved: string[] | null = null, services = [web]) {
  const clock = new ManualClock()
  const clusterState = new ClusterState()
  const serviceTracker = new ServiceTracker(clusterState)
  const self = nodeRecord(NODE_1, "192.0.2.1")
  const other = nodeRecord(NODE_2, "192.0.2.2")
  const remote = Array.from({ length: count }, (_, at) => endpointRecord(2 + at, RED, NODE_2, `10.65.10.${3 + at}/24`))
  const state = {
    runs: saved === null,
    saved,
    hasServer: true,
    isShort: false,
    sent: 0,
    blocked: [] as (4 | 6)[],
    passing: remote.map((endpoint) => ({ service: web, endpoint })),
  }
  const answers = new HealthAnswers({
    nodeId: NODE_2,
    clusterState,
    blockedFamilies: () => state.blocked,
    memberChecks: { passing: () => state.passing },
    send: (_, payload) => watch.receive(decodeHealth(payload)!, other.address),
  })
  const watch: PeerWatch = new PeerWatch({
    nodeId: NODE_1,
    clusterState,
    serviceTracker,
    clock,
    transits: () => [],
    onFinding: () => {},
    random: { bytes: (length: number) => new Uint8Array(length).fill(7) },
    hasServer: () => state.hasServer,
    openFile: (content) => ({
      load: () => saved,
      changed: () => void Object.assign(state, { saved: content() }),
      close() {},
    }),
    canReceive: () => true,
    capture: () => ({ canReceive: () => !state.isShort, close() {} }),
    send(_, payload) {
      state.sent++
      const ask = decodeHealth(payload)
      if (ask && state.runs) answers.answer(ask, self, self.address)
      return null
    },
  })
  const endpoints = [endpointRecord(1, RED, NODE_1, "10.65.10.2/24"), ...remote]
  const changes: Change[] = [
    ...[self, other].flatMap((value): Change[] => [
      { type: "node", id: value.id, value },
      { type: "alive", id: value.id, value: true },
    ]),
    { type: "network", id: RED, value: networkRecord(RED, 256) },
    ...services.map((value): Change => ({ type: "service", id: value.id, value })),
    ...endpoints.map((value): Change => ({ type: "endpoint", id: value.id, value })),
  ]
  const batch = { revision: 1, snapshot: true, changes }
  for (const apply of [
    () => clusterState.apply(batch),
    () => serviceTracker.applyBatch(batch),
    () => watch.applyBatch(batch),
  ])
    apply()
  const pass = (ms: number) => {
    for (let turn = 0; turn < ms / TURN_MS; turn++) clock.advance(TURN_MS)
  }
  pass(SECOND_MS)
  const failing = () => remote.filter(({ id }) => watch.verdictOf(memberId(web.id, id))?.isPassing === false)
  const change = () => watch.applyBatch({ ...batch, snapshot: false })
  return { clock, watch, answers, change, state, remote, pass, failing, reach: () => watch.reachOf(remote[0]!) }
}

test("a host costs one probe a second, whatever the number of its members", () => {
  const { state, pass, reach, failing } = world(2 * PART_MAX_ENTRIES + 1)
  pass(10 * SECOND_MS)
  state.sent = 0
  pass(10 * SECOND_MS)
  expect([state.sent, reach(), failing()]).toEqual([10, "daemon", []])
})

test("a host is not silent while this node cannot receive the answers of its kernel", () => {
  const { state, pass, reach } = world(1)
  pass(10 * SECOND_MS)
  Object.assign(state, { runs: false, isShort: true })
  pass(60 * SECOND_MS)
  expect(reach()).toBe("daemon")
  state.isShort = false
  pass(SILENT_TURNS * TURN_MS)
  expect(reach()).toBe("nothing")
})

test("hosts that answer wake this node once a second", () => {
  const { clock, pass } = world(1)
  pass(10 * SECOND_MS)
  const start = clock.next()!
  for (let wakeUps = 0; wakeUps < 10; wakeUps++) clock.advance(clock.next()! - clock.now())
  expect(clock.next()! - start).toBe(10 * SECOND_MS)
})

test.each([0, 1, 2, 3])("a change %i turns after a probe neither hastens nor delays probes and silence", (turns) => {
  const { clock, change, state, pass, reach } = world(1)
  pass(10 * SECOND_MS)
  for (state.sent = 0; state.sent === 0;) clock.advance(clock.next()! - clock.now())
  Object.assign(state, { runs: false, sent: 0 })
  pass(turns * TURN_MS)
  change()
  pass((ASK_TURNS - 1 - turns) * TURN_MS)
  expect(state.sent).toBe(0)
  pass(TURN_MS)
  expect(state.sent).toBe(1)
  pass((SILENT_TURNS - ASK_TURNS - 1) * TURN_MS)
  expect(reach()).toBe("daemon")
  pass(TURN_MS)
  expect(reach()).toBe("nothing")
})

test("a list that contradicts the cluster state counts from the second answer on, and outlasts the daemon", () => {
  const { state, remote, pass, failing } = world(PART_MAX_ENTRIES + 2)
  state.passing = state.passing.slice(0, -1)
  pass(SECOND_MS)
  expect(failing()).toEqual([])
  pass(SECOND_MS)
  expect(failing()).toEqual([remote.at(-1)!])
  state.runs = false
  pass(10 * SECOND_MS)
  expect(failing()).toEqual([remote.at(-1)!])
})

test("a member that has returned with its addresses in a new endpoint passes", () => {
  const { state, remote, pass, failing } = world(1)
  state.passing = [{ service: web, endpoint: { ...remote[0]!, id: "f".repeat(64) } }]
  pass(3 * SECOND_MS)
  expect(failing()).toEqual([])
})

test("a host's word that it does not forward published ports arrives and ends, and fails no member", () => {
  const { state, pass, watch, remote, failing } = world(1)
  const found = (blocked: (4 | 6)[]) => {
    state.blocked = blocked
    pass(3 * SECOND_MS)
    return { blocked: watch.blockedFamiliesOf(remote[0]!), failing: failing() }
  }
  expect(found([6])).toEqual({ blocked: [6], failing: [] })
  expect(found([])).toEqual({ blocked: [], failing: [] })
})

test("a silent host is lost only if no server says that it lives, and after its return its list counts at once", () => {
  const { state, remote, pass, reach, failing } = world(1)
  state.runs = false
  pass(SILENT_TURNS * TURN_MS)
  expect(reach()).toBe("nothing")
  pass(LOST_TURNS * TURN_MS)
  expect(reach()).toBe("nothing")
  state.hasServer = false
  pass(TURN_MS)
  expect(reach()).toBe("lost")
  Object.assign(state, { runs: true, passing: [] })
  pass(SECOND_MS)
  expect([reach(), failing()]).toEqual(["daemon", remote])
})

test("a host that was silent stays so after a restart, until it answers", () => {
  const first = world(1)
  first.state.runs = false
  first.pass(SILENT_TURNS * TURN_MS)
  expect(first.state.saved).toEqual([NODE_2])
  const { state, pass, reach } = world(1, first.state.saved)
  expect(reach()).toBe("nothing")
  state.runs = true
  pass(SECOND_MS)
  expect([reach(), state.saved]).toEqual(["daemon", []])
})

test("a silent host is forgotten by a daemon that has no service", () => {
  const { state, reach } = world(1, [NODE_2], [])
  expect([reach(), state.saved]).toEqual([undefined, []])
})

test("members whose MACs differ in the first byte are told apart", () => {
  const tags = ["02", "06"].map((first) => memberTag(web.id, { mac: `${first}:00:00:00:00:01` }))
  expect(tags[0]).not.toBe(tags[1])
})

test("a kernel without a daemon is outdated only on the networks that have got an endpoint since", () => {
  const probe = { vni: 1, source: { mac: "", ip: "" }, destination: { mac: "", ip: "" } }
  const pathWith = (red: string): PeerPath => ({
    key: "",
    nodeId: NODE_2,
    vtep: "",
    port: 0,
    members: [],
    kernelProbes: new Map([[1, probe]]),
    networkIds: new Set(["red", "green", "blue", "published"]),
    newest: { probe, created: "4" },
    newestOfNetwork: new Map(Object.entries({ red, green: red, blue: "1" })),
  })
  const peer = new PeerState({ ...pathWith("2"), newest: { probe, created: "2" } }, "0".repeat(16), 0, false)
  peer.daemonAnswered({ version: 0 } as HealthPacket, new ClusterState())
  peer.clusterStateChanged(pathWith("4"), new ClusterState())
  for (let turn = 0; turn < 2 * SILENT_TURNS; turn++) {
    if (peer.turn(false) !== "both") continue
    peer.kernelProbes()
    peer.kernelAnswered(peer.token)
  }
  expect([...peer.path.networkIds].map((id) => peer.reachOn(id))).toEqual(["outdated", "outdated", "kernel", "kernel"])
})

test("a host's word that a member is only stalled arrives without a server", () => {
  const { state, remote, pass, watch } = world(1)
  state.passing = state.passing.map((each) => ({ ...each, isStalled: true }))
  pass(3 * SECOND_MS)
  expect(watch.verdictOf(memberId(web.id, remote[0]!.id))).toMatchObject({ isPassing: false, isStalled: true })
})

test("an announced list counts at once", () => {
  const { state, remote, answers, failing } = world(PART_MAX_ENTRIES + 2)
  state.passing = state.passing.slice(0, -1)
  answers.announce()
  expect(failing()).toEqual([remote.at(-1)!])
})
