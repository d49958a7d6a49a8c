import { expect, test } from "bun:test"
import type { ErrorCode } from "../../base/codes/codes.ts"
import { OvlError } from "../../base/errors.ts"
import { LEADER_GRACE_MS } from "../../base/limits.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import { systemClock } from "../../linux/runtime/system-clock.ts"
import type { Replication } from "../replication.ts"
import { type LeaderLink, LeaderRoute } from "./leader-route.ts"

test.each<[ErrorCode[], ErrorCode]>([
  [["not_leader", "store_replaced"], "store_replaced"],
  [["outcome_unknown", "store_replaced"], "outcome_unknown"],
])("a repeatable call whose attempts fail with %p fails with %s", async (attempts, code) => {
  const replication = { onChange: () => () => {} } as unknown as Replication
  const route = new LeaderRoute({ isLeader: () => true, replication, leader: {} as LeaderLink, clock: systemClock })
  const attempt = () => Promise.reject(new OvlError(attempts.shift()!, "refused", { kind: "unavailable" }))
  const call = route.run({ action: "write", isRetrySafe: true, local: attempt, remote: attempt })
  await expect(call).rejects.toMatchObject({ code })
})

test.each([
  ["s1", "done"],
  ["s2", "leader_lost"],
])("a slow answer of s1, after a moment without a leader and then with %s, is %s", async (next, outcome) => {
  const clock = new ManualClock()
  const state = { leader: "s1" as string | null, onChange: () => {} }
  const onChange = (listener: () => void) => Object.assign(state, { onChange: listener })
  const replication = { status: () => state, onChange } as unknown as Replication
  const route = new LeaderRoute({ isLeader: () => false, replication, leader: {} as LeaderLink, clock })
  const { promise, resolve } = Promise.withResolvers<string>()
  const answer = route.awaitLeaderAnswer("s1", promise).catch((error: OvlError) => error.code)
  for (const leader of [null, next]) {
    state.leader = leader
    state.onChange()
  }
  clock.advance(2 * LEADER_GRACE_MS)
  resolve("done")
  expect(await answer).toBe(outcome)
})
