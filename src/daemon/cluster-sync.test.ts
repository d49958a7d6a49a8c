import { expect, test } from "bun:test"
import type { LocalNode } from "../agent/node-api.ts"
import { silentLog } from "../base/log.ts"
import { ManualClock } from "../base/manual-clock.ts"
import { limitedNode } from "../cluster/nodes/errors.ts"
import { secureDefault } from "./cluster-sync.ts"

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
