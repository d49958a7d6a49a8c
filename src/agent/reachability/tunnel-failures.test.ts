import { beforeEach, expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import { clusterStateOf, NODE_1, NODE_2, nodeRecord } from "../../overlay/fixture.ts"
import type { PairFacts } from "./path-status.ts"
import { FAILURE_ROUND_MS, TUNNEL_FAILING_MS, TUNNEL_START_MS, TunnelFailures } from "./tunnel-failures.ts"
import { nextTurn } from "../../../test/support/wait.ts"

let clock: ManualClock
let facts: PairFacts
let isSuspect: boolean
let answers: { plain: boolean; tunnel: boolean; secure: boolean }
let probes: number
let failures: TunnelFailures

function setAlive(value: true | null): void {
  const { clusterState } = facts
  const changes = [{ type: "alive", id: NODE_2, value } as const]
  clusterState.apply({ revision: clusterState.revision + 1, snapshot: false, changes })
}

/** Advances the clock, and returns whether the failure is confirmed then. */
async function confirmsWithin(ms: number): Promise<boolean> {
  for (let left = ms; left > 0; left -= FAILURE_ROUND_MS) {
    failures.check()
    clock.advance(FAILURE_ROUND_MS)
    await nextTurn()
  }
  return failures.isConfirmed(NODE_2)
}

beforeEach(() => {
  clock = new ManualClock()
  const joined = new Date(clock.now() - 60_000).toISOString()
  const self = nodeRecord(NODE_1, "198.51.100.1", { joined })
  const peer = nodeRecord(NODE_2, "198.51.100.2", { joined })
  const clusterState = clusterStateOf({ nodes: [self, peer], networks: [], endpoints: [] })
  facts = { clusterState, self, peer, tunnel: { view: { kind: "wireguard" } } } as PairFacts
  setAlive(true)
  isSuspect = true
  answers = { plain: true, tunnel: false, secure: false }
  probes = 0
  startDaemon()
  clock.advance(TUNNEL_START_MS)
})

function startDaemon(): void {
  failures = new TunnelFailures({
    clock,
    prober: {
      async answers(_node, way) {
        probes++
        return answers[way]
      },
      isSilent: async (_node, way) => !answers[way],
    },
    suspects: () => (isSuspect ? [facts] : []),
    onConfirmed: () => {},
  })
}

test("a failure is confirmed when only plain probes have passed for a while", async () => {
  expect(await confirmsWithin(TUNNEL_FAILING_MS)).toBe(false)
  expect(await confirmsWithin(FAILURE_ROUND_MS)).toBe(true)
})

test.each([
  ["plain VXLAN fails too", () => (answers.plain = false)],
  ["the session carries probes", () => (answers.tunnel = true)],
])("no failure is confirmed while %s", async (_, prepare) => {
  prepare()
  expect(await confirmsWithin(3 * TUNNEL_START_MS)).toBe(false)
})

test("a tunnel that counts as down is kept while it carries probes", async () => {
  facts.tunnel!.view.kind = "none"
  answers.tunnel = true
  expect(await confirmsWithin(3 * TUNNEL_START_MS)).toBe(false)
  answers.tunnel = false
  expect(await confirmsWithin(2 * TUNNEL_FAILING_MS)).toBe(true)
})

test("a tunnel whose device cannot be read is kept while it carries probes", async () => {
  facts.tunnel = null
  answers.tunnel = true
  expect(await confirmsWithin(2 * TUNNEL_START_MS)).toBe(false)
})

test("a moment in which the tunnel works begins the wait again", async () => {
  await confirmsWithin(TUNNEL_FAILING_MS)
  isSuspect = false
  await confirmsWithin(FAILURE_ROUND_MS)
  isSuspect = true
  expect(await confirmsWithin(TUNNEL_FAILING_MS)).toBe(false)
})

test.each([
  ["was silent", () => (answers.plain = false)],
  ["was down", () => setAlive(null)],
  ["has just joined", () => (facts.peer.joined = new Date(clock.now()).toISOString())],
])("a peer that %s gets the time to start its tunnel", async (_, prepare) => {
  prepare()
  await confirmsWithin(FAILURE_ROUND_MS)
  answers.plain = true
  setAlive(true)
  expect(await confirmsWithin(TUNNEL_START_MS - 2 * FAILURE_ROUND_MS)).toBe(false)
  expect(await confirmsWithin(3 * FAILURE_ROUND_MS)).toBe(true)
})

test("a daemon that has just started gets the time to start its own tunnel", async () => {
  startDaemon()
  expect(await confirmsWithin(TUNNEL_START_MS - FAILURE_ROUND_MS)).toBe(false)
  expect(await confirmsWithin(2 * FAILURE_ROUND_MS)).toBe(true)
})

test("a peer that is down is not probed", async () => {
  setAlive(null)
  await confirmsWithin(TUNNEL_START_MS)
  expect(probes).toBe(0)
})
