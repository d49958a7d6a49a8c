import { expect, test } from "bun:test"
import type { ErrorCode } from "../../base/codes/codes.ts"
import { OvlError } from "../../base/errors.ts"
import { systemClock } from "../../linux/system-clock.ts"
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
