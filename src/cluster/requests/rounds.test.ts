import { expect, test } from "bun:test"
import { PING_ORDERS_PER_NODE_MAX, PROBE_PEERS_AT_ONCE_MAX } from "../../base/limits.ts"
import {
  DiagnosticRounds,
  ORDER_WAITERS_MAX,
  OrderWaiters,
  PING_ROUNDS_MAX,
  PING_ROUNDS_PER_ASKER_MAX,
} from "./rounds.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import type { PingRound } from "../../model/diagnostics/ping.ts"

const codeOf = (promise: Promise<unknown>) => promise.then(String, ({ code, kind }) => `${code} ${kind}`)

const ROUND = "0011223344556677"
const probe = (others: string[]) => ({ asker: "a", round: ROUND, others, timeoutMs: 1_000 })
const probeReport = (nodeId: string) => ({ nodeId, asker: "a", round: ROUND, small: true, full: false })

const roundId = (number: number) => number.toString(16).padStart(16, "0")
const task = (nodeId: string, at: number) => {
  return { nodeId, task: at, endpointId: `e${at}`, to: "10.0.0.2", onLink: true, count: 1, intervalMs: 10 }
}
/** Each asker has as many rounds as it may have. */
const ping = (number: number, ...nodes: string[]): PingRound => {
  const asker = `a${Math.floor(number / PING_ROUNDS_PER_ASKER_MAX)}`
  return { asker, round: roundId(number), tasks: nodes.map(task), timeoutMs: 1_000 }
}
const pingReport = (nodeId: string, number: number) => ({ nodeId, round: roundId(number), results: [] })

test("probes: each other node has the order until it reports; the last report ends the round", async () => {
  const rounds = new DiagnosticRounds(new ManualClock())
  const running = rounds.probe(probe(["b", "c", "a"]))
  expect(rounds.ordersFor("b").probes).toEqual([{ asker: "a", round: ROUND }])
  expect(rounds.ordersFor("a").probes).toEqual([])
  rounds.reportProbe(probeReport("b"))
  rounds.reportProbe(probeReport("b"))
  rounds.reportProbe({ ...probeReport("c"), round: "f".repeat(16) })
  rounds.reportProbe({ ...probeReport("c"), asker: "d" })
  expect([rounds.ordersFor("b").probes, rounds.ordersFor("c").probes.length]).toEqual([[], 1])
  rounds.reportProbe(probeReport("c"))
  expect((await running).reports.map(({ nodeId }) => nodeId)).toEqual(["b", "c"])
  expect(rounds.ordersFor("c").probes).toEqual([])
})

test("probes: one round a node at a time; it ends after its time with the reports that came", async () => {
  const clock = new ManualClock()
  const rounds = new DiagnosticRounds(clock)
  const running = rounds.probe(probe(["b"]))
  expect(await codeOf(rounds.probe({ ...probe(["b"]), round: "f".repeat(16) }))).toBe("probe_busy conflict")
  clock.advance(1_000)
  expect(await running).toEqual({ reports: [] })
  const next = rounds.probe(probe(["b"]))
  rounds.close()
  expect(await next).toEqual({ reports: [] })
})

test("probes: more nodes than a round may have are refused", async () => {
  const others = Array.from({ length: PROBE_PEERS_AT_ONCE_MAX + 1 }, (_, i) => `n${i}`)
  expect(await codeOf(new DiagnosticRounds(new ManualClock()).probe(probe(others)))).toBe("probe_too_many invalid")
})

test("pings: each node has the order with its own tasks until it reports", async () => {
  const rounds = new DiagnosticRounds(new ManualClock())
  const running = rounds.ping(ping(1, "b", "c", "b"))
  const endpoints = rounds.ordersFor("b").pings.map(({ tasks }) => tasks.map((each) => each.endpointId))
  expect(endpoints).toEqual([["e0", "e2"]])
  expect(rounds.ordersFor("a").pings).toEqual([])
  rounds.reportPing(pingReport("b", 1))
  rounds.reportPing(pingReport("b", 1))
  rounds.reportPing(pingReport("c", 2))
  expect([rounds.ordersFor("b").pings.length, rounds.ordersFor("c").pings.length]).toEqual([0, 1])
  rounds.reportPing(pingReport("c", 1))
  expect((await running).reports.map(({ nodeId }) => nodeId)).toEqual(["b", "c"])
})

test("pings: a node receives the oldest orders, as many as it carries out at once; further rounds are refused", async () => {
  const rounds = new DiagnosticRounds(new ManualClock())
  const all = Array.from({ length: PING_ROUNDS_MAX }, (_, number) => rounds.ping(ping(number, "b")))
  const received = () => rounds.ordersFor("b").pings.map(({ round }) => Number.parseInt(round, 16))
  const from = (first: number) => Array.from({ length: PING_ORDERS_PER_NODE_MAX }, (_, at) => first + at)
  expect(received()).toEqual(from(0))
  rounds.reportPing(pingReport("b", 0))
  expect(received()).toEqual(from(1))
  all.push(rounds.ping(ping(PING_ROUNDS_MAX, "b")))
  expect(await codeOf(rounds.ping(ping(PING_ROUNDS_MAX + 1, "b")))).toBe("ping_busy unavailable")
  rounds.close()
  const counts = (await Promise.all(all)).map(({ reports }) => reports.length)
  expect(counts).toEqual([1, ...Array(PING_ROUNDS_MAX).fill(0)])
})

test("pings: one node cannot use up the rounds of all", async () => {
  const rounds = new DiagnosticRounds(new ManualClock())
  const start = (number: number, asker: string) => rounds.ping({ ...ping(number, "b"), asker })
  const running = Array.from({ length: PING_ROUNDS_PER_ASKER_MAX }, (_, number) => start(number, "a"))
  expect(await codeOf(start(1_000, "a"))).toBe("ping_busy unavailable")
  running.push(start(1_001, "c"))
  rounds.close()
  expect((await Promise.all(running)).length).toBe(PING_ROUNDS_PER_ASKER_MAX + 1)
})

test("an order ends the wait of its node, also when it came between two waits", async () => {
  const waiters = new OrderWaiters(new ManualClock())
  const [a, b] = [waiters.wait("a", 1_000), waiters.wait("b", 1_000)]
  waiters.wake(["a", "c"])
  expect([await a, await waiters.wait("c", 1_000)]).toEqual([true, true])
  const again = waiters.wait("c", 1_000)
  waiters.releaseAll()
  expect([await b, await again]).toEqual([false, false])
})

test("a node has one wait, and nodes beyond the limit are left to their heartbeats", async () => {
  const waiters = new OrderWaiters(new ManualClock())
  const [first] = Array.from({ length: ORDER_WAITERS_MAX }, (_, n) => waiters.wait(`n${n}`, 1_000))
  void waiters.wait("n0", 1_000)
  expect([await first, await waiters.wait("further", 1_000)]).toEqual([false, false])
})
