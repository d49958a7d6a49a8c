/** The time limits of a forwarded request. test/contract/api-consistency.test.ts has the order of reads. */
import { expect, test } from "bun:test"
import { sleep } from "../../base/clock.ts"
import { SERVER_CALL_BUDGET_MS } from "../../base/limits.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import type { PeerConnection } from "../../transport/peer.ts"
import { requestForwarder } from "./monotonic-reads.ts"

const WRITE = { method: "PUT", target: "/v1/kv/a", headers: [], body: new Uint8Array() }
const ANSWER_MS = 200

test.each([
  [SERVER_CALL_BUDGET_MS - 100, { outcome: 200, sent: 1 }],
  [SERVER_CALL_BUDGET_MS + 100, { outcome: "no_server", sent: 0 }],
])("a write whose connection takes %d ms has a known outcome", async (connectMs, expected) => {
  const clock = new ManualClock()
  let sent = 0
  const subscribe: PeerConnection["subscribe"] = (_method, _params, onMessage) => {
    sent++
    return { close: clock.after(ANSWER_MS, () => onMessage({ status: 200, headers: [], more: false })) }
  }
  const server = { remote: { address: "server" }, subscribe } as PeerConnection
  const forward = requestForwarder({ connection: () => sleep(clock, connectMs).then(() => server) }, clock)
  const outcome = forward(WRITE, new AbortController().signal, null).then(
    ({ status }) => status,
    ({ code }) => code,
  )
  for (let passed = 0; passed < connectMs + 2 * ANSWER_MS; passed += 50) {
    clock.advance(50)
    await Bun.sleep(0)
  }
  expect({ outcome: await outcome, sent }).toEqual(expected)
})
