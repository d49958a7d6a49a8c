import { expect, test } from "bun:test"
import type { LocalNode } from "../agent/node-api.ts"
import { sleep } from "../base/clock.ts"
import type { ErrorCode } from "../base/codes/codes.ts"
import { OvlError } from "../base/errors.ts"
import { silentLog } from "../base/log.ts"
import { ManualClock } from "../base/manual-clock.ts"
import { limitedNode } from "../cluster/nodes/errors.ts"
import { secureDefault, withRetriesUntilExpiry } from "./cluster-sync.ts"
import { nextTurn } from "../../test/support/wait.ts"

test("a limited node with --secure-by-default asks only once", async () => {
  const clock = new ManualClock()
  let calls = 0
  const setSecureByDefault = async () => {
    calls++
    throw limitedNode("laptop", "set secure by default")
  }
  const node = { role: "client", cluster: { setSecureByDefault } } as unknown as LocalNode
  await secureDefault(true, node, clock, silentLog).start!()
  clock.advance(60_000)
  expect(calls).toBe(1)
})

/**
 * Sends `heartbeats` heartbeats in a row, and returns the start time of each attempt. Each attempt ends after `takesMs`
 * with the next error of `codes`, or succeeds if that is null.
 */
async function startsOf(codes: (ErrorCode | null)[], takesMs: number, heartbeats = 1): Promise<number[]> {
  const clock = new ManualClock(0)
  const starts: number[] = []
  const send = withRetriesUntilExpiry(clock, async () => {
    const code = codes[starts.length]
    starts.push(clock.monotonic())
    await sleep(clock, takesMs)
    if (code) throw new OvlError(code, "heartbeat")
  })
  for (let count = 0; count < heartbeats; count++) {
    const sent = send()
    for (let next = clock.next(); next !== null; next = clock.next()) {
      clock.advance(next - clock.monotonic())
      await nextTurn()
    }
    await sent
  }
  return starts
}

test("a heartbeat that finds no leader is repeated without a pause", async () => {
  expect(await startsOf(["no_leader", "outcome_unknown", "no_server"], 2_500)).toEqual([0, 2_500, 5_000, 7_500])
})

test("attempts that fail at once are two seconds apart", async () => {
  expect(await startsOf(["no_server", "no_server"], 10)).toEqual([0, 2_000, 4_000])
})

test("a refused heartbeat is not repeated", async () => {
  expect(await startsOf(["not_member"], 10)).toEqual([0])
})

test("the repeats end when the lease has expired, and an answer starts a new lease", async () => {
  const outage = Array<ErrorCode>(5).fill("no_leader")
  expect(await startsOf(outage, 2_500)).toEqual([0, 2_500, 5_000, 7_500, 10_000])
  expect((await startsOf([...outage, null, "no_leader"], 2_500, 3)).slice(5)).toEqual([12_500, 15_000, 17_500])
})
