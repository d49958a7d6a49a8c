import { expect, test } from "bun:test"
import {
  PING_REQUESTS_PER_NODE_MAX,
  PROBE_PEERS_AT_ONCE_MAX,
  STOP_GRACE_MS,
  WORKLOADS_END_WAIT_MS,
} from "../../base/limits.ts"
import { RequestBroker } from "./adapter.ts"
import { REQUEST_METHODS } from "./methods.ts"
import { PING_ROUNDS, REQUEST_WAITERS_MAX, RequestWaiters } from "./rounds.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import type { Params } from "../rpc/methods.ts"

const codeOf = (promise: Promise<unknown>) => promise.then(String, ({ code, kind }) => `${code} ${kind}`)

const ROUND = "0011223344556677"
const probe = (others: string[]) => ({ asker: "a", round: ROUND, others, timeoutMs: 1_000 })
const probeReport = (nodeId: string) => ({ nodeId, asker: "a", round: ROUND, small: true, full: false })

const roundId = (number: number) => number.toString(16).padStart(16, "0")
const task = (nodeId: string, at: number) => {
  return { nodeId, task: at, endpointId: `e${at}`, to: "10.0.0.2", onLink: true, count: 1, intervalMs: 10 }
}
/**
 * Builds the parameters of a request, with the id `number`, that asks these nodes to ping. The requester changes
 * whenever one has reached its limit of concurrent requests.
 */
const ping = (number: number, ...nodes: string[]): Params<"pingRound"> => {
  const asker = `a${Math.floor(number / PING_ROUNDS.perRequesterMax)}`
  return { asker, round: roundId(number), tasks: nodes.map(task), timeoutMs: 1_000 }
}
const pingReport = (nodeId: string, number: number) => ({ nodeId, round: roundId(number), results: [] })

test("probes: each other node has the request until it reports; the last report ends the round", async () => {
  const rounds = new RequestBroker(new ManualClock())
  const running = rounds.calls.probeRound(probe(["b", "c", "a"]))
  expect(rounds.pendingFor("b").probes).toEqual([{ asker: "a", round: ROUND }])
  expect(rounds.pendingFor("a").probes).toEqual([])
  rounds.calls.reportProbe(probeReport("b"))
  rounds.calls.reportProbe(probeReport("b"))
  rounds.calls.reportProbe({ ...probeReport("c"), round: "f".repeat(16) })
  rounds.calls.reportProbe({ ...probeReport("c"), asker: "d" })
  expect([rounds.pendingFor("b").probes, rounds.pendingFor("c").probes.length]).toEqual([[], 1])
  rounds.calls.reportProbe(probeReport("c"))
  expect((await running).reports.map(({ nodeId }) => nodeId)).toEqual(["b", "c"])
  expect(rounds.pendingFor("c").probes).toEqual([])
})

test("probes: one round a node at a time; it ends after its time with the reports that came", async () => {
  const clock = new ManualClock()
  const rounds = new RequestBroker(clock)
  const running = rounds.calls.probeRound(probe(["b"]))
  expect(await codeOf(rounds.calls.probeRound({ ...probe(["b"]), round: "f".repeat(16) }))).toBe("probe_busy conflict")
  clock.advance(1_000)
  expect(await running).toEqual({ reports: [] })
  const next = rounds.calls.probeRound(probe(["b"]))
  rounds.close()
  expect(await next).toEqual({ reports: [] })
})

test("probes: more nodes than a round may have are refused", async () => {
  const others = Array.from({ length: PROBE_PEERS_AT_ONCE_MAX + 1 }, (_, i) => `n${i}`)
  expect(await codeOf(new RequestBroker(new ManualClock()).calls.probeRound(probe(others)))).toBe(
    "probe_too_many invalid",
  )
})

test("pings: each node has the request with its own tasks until it reports", async () => {
  const rounds = new RequestBroker(new ManualClock())
  const running = rounds.calls.pingRound(ping(1, "b", "c", "b"))
  const endpoints = rounds.pendingFor("b").pings.map(({ tasks }) => tasks.map((each) => each.endpointId))
  expect(endpoints).toEqual([["e0", "e2"]])
  expect(rounds.pendingFor("a").pings).toEqual([])
  rounds.calls.reportPing(pingReport("b", 1))
  rounds.calls.reportPing(pingReport("b", 1))
  rounds.calls.reportPing(pingReport("c", 2))
  expect([rounds.pendingFor("b").pings.length, rounds.pendingFor("c").pings.length]).toEqual([0, 1])
  rounds.calls.reportPing(pingReport("c", 1))
  expect((await running).reports.map(({ nodeId }) => nodeId)).toEqual(["b", "c"])
})

test("pings: a node receives the oldest requests, as many as it carries out at once; further rounds are refused", async () => {
  const rounds = new RequestBroker(new ManualClock())
  const all = Array.from({ length: PING_ROUNDS.roundsMax }, (_, number) => rounds.calls.pingRound(ping(number, "b")))
  const received = () => rounds.pendingFor("b").pings.map(({ round }) => Number.parseInt(round, 16))
  const from = (first: number) => Array.from({ length: PING_REQUESTS_PER_NODE_MAX }, (_, at) => first + at)
  expect(received()).toEqual(from(0))
  rounds.calls.reportPing(pingReport("b", 0))
  expect(received()).toEqual(from(1))
  all.push(rounds.calls.pingRound(ping(PING_ROUNDS.roundsMax, "b")))
  expect(await codeOf(rounds.calls.pingRound(ping(PING_ROUNDS.roundsMax + 1, "b")))).toBe("ping_busy unavailable")
  rounds.close()
  const counts = (await Promise.all(all)).map(({ reports }) => reports.length)
  expect(counts).toEqual([1, ...Array(PING_ROUNDS.roundsMax).fill(0)])
})

test("pings: one node cannot use up the rounds of all", async () => {
  const rounds = new RequestBroker(new ManualClock())
  const start = (number: number, asker: string) => rounds.calls.pingRound({ ...ping(number, "b"), asker })
  const running = Array.from({ length: PING_ROUNDS.perRequesterMax }, (_, number) => start(number, "a"))
  expect(await codeOf(start(1_000, "a"))).toBe("ping_busy unavailable")
  running.push(start(1_001, "c"))
  rounds.close()
  expect((await Promise.all(running)).length).toBe(PING_ROUNDS.perRequesterMax + 1)
})

test("a request ends the wait of its node, also when it came between two waits", async () => {
  const waiters = new RequestWaiters(new ManualClock())
  const a = waiters.wait("a", 1_000)
  const b = waiters.wait("b", 1_000)
  waiters.wake(["a", "c"])
  expect([await a, await waiters.wait("c", 1_000)]).toEqual([true, true])
  const again = waiters.wait("c", 1_000)
  waiters.releaseAll()
  expect([await b, await again]).toEqual([false, false])
})

test("a node has one wait, and nodes beyond the limit are left to their heartbeats", async () => {
  const waiters = new RequestWaiters(new ManualClock())
  const [first] = Array.from({ length: REQUEST_WAITERS_MAX }, (_, n) => waiters.wait(`n${n}`, 1_000))
  void waiters.wait("n0", 1_000)
  expect([await first, await waiters.wait("further", 1_000)]).toEqual([false, false])
})

test("the wait for the end of another node's workloads outlasts their grace, and the leader accepts it", () => {
  const query = { asker: "a".repeat(64), round: ROUND, name: "erase", params: null, nodeIds: [] }
  expect(WORKLOADS_END_WAIT_MS).toBeGreaterThan(STOP_GRACE_MS)
  expect(
    REQUEST_METHODS.queryRound.params.safeParse({ ...query, timeoutMs: WORKLOADS_END_WAIT_MS }).error,
  ).toBeUndefined()
})
