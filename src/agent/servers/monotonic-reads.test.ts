/** The time limits and repeats of a forwarded request. test/contract/api-consistency.test.ts has the order of reads. */
import { expect, test } from "bun:test"
import { sleep } from "../../base/clock.ts"
import { OvlError } from "../../base/errors.ts"
import { SERVER_CALL_BUDGET_MS } from "../../base/limits.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import type { PeerConnection } from "../../transport/peer.ts"
import { requestForwarder, type StaleRead } from "./monotonic-reads.ts"
import { nextTurn } from "../../../test/support/wait.ts"

const ANSWER_MS = 200
const TICK_MS = 50

interface Scenario {
  /** The HTTP method and the request target, separated by a space. */
  request: string
  connectMs?: number
  answerMs?: number
  /** For how long the request lasts on each connection that is then lost. */
  lostAfterMs?: number[]
  callerLeavesMs?: number
  stale?: StaleRead
}

/** Forwards one request. Returns its HTTP status or error code, and how often the request has reached a server. */
async function forwardOnce(scenario: Scenario) {
  const { connectMs = 0, answerMs = ANSWER_MS, lostAfterMs = [], callerLeavesMs, stale = null } = scenario
  const [method, target] = scenario.request.split(" ") as [string, string]
  const question = { method, target, headers: [], body: new Uint8Array() }
  const clock = new ManualClock()
  const answer = { status: 200, headers: [], body: '{"Index":5,"KnownLeader":true}', more: false }
  let sent = 0
  const subscribe: PeerConnection["subscribe"] = (_method, params, onMessage, onEnd) => {
    const isProbe = (params as { question: unknown }).question !== question
    const lostMs = isProbe ? undefined : lostAfterMs[sent++]
    if (lostMs === undefined) return { close: clock.after(answerMs, () => onMessage(answer)) }
    return { close: clock.after(lostMs, () => onEnd(new OvlError("peer_closed", "lost"))) }
  }
  const connect = () => ({ remote: { address: "server" }, subscribe }) as PeerConnection
  const forward = requestForwarder({ connection: () => sleep(clock, connectMs).then(connect) }, clock)
  const caller = new AbortController()
  if (callerLeavesMs !== undefined) clock.after(callerLeavesMs, () => caller.abort())
  let outcome: number | string | undefined
  forward(question, caller.signal, stale).then(
    ({ status }) => (outcome = status),
    ({ code }) => (outcome = code),
  )
  while (outcome === undefined) {
    clock.advance(TICK_MS)
    await nextTurn()
  }
  return { outcome, sent }
}

test.each([
  [SERVER_CALL_BUDGET_MS - 100, { outcome: 200, sent: 1 }],
  [SERVER_CALL_BUDGET_MS + 100, { outcome: "no_server", sent: 0 }],
])("a write whose connection takes %d ms has a known outcome", async (connectMs, expected) => {
  expect(await forwardOnce({ request: "PUT /v1/kv/a", connectMs })).toEqual(expected)
})

test("a write is not sent after its caller has gone", async () => {
  const ended = await forwardOnce({ request: "PUT /v1/kv/a", connectMs: 500, callerLeavesMs: 100 })
  expect(ended).toEqual({ outcome: "caller_gone", sent: 0 })
})

test.each([
  ["PUT /v1/kv/a", [100], "peer_closed", 1],
  ["GET /v1/kv/a", [100], 200, 2],
  ["GET /v1/kv/a", [2_000, 2_000], "peer_closed", 2],
  ["GET /v1/kv/a?index=5", [5_000, 2_000, 2_000], 200, 4],
  ["GET /v1/kv/a?index=5", [5_000, 100], "peer_closed", 2],
])("%s whose connections are lost after %j ms ends as %p", async (request, lostAfterMs, outcome, sent) => {
  expect(await forwardOnce({ request, lostAfterMs })).toEqual({ outcome, sent })
})

test("a stale blocking query has the whole time for the questions to its next server", async () => {
  const scenario = { request: "GET /v1/kv/a?stale&index=5", stale: { index: 5 }, answerMs: 700, lostAfterMs: [5_000] }
  expect(await forwardOnce(scenario)).toEqual({ outcome: 200, sent: 2 })
})
