import { expect, test } from "bun:test"
import type { PingView } from "../../model/diagnostics/ping.ts"
import { pingSum, replyText } from "./ping.ts"
import { styleFor } from "./style.ts"

const plain = styleFor(false, false, {})

test("texts from other nodes are escaped", () => {
  const reason = "gone\u001b[2J"
  expect(replyText({ seq: 1, ms: null, why: reason }, plain)).toBe("seq=1 gone\\x1b[2J")
  expect(pingSum({ problem: reason } as PingView, plain)).toBe("nothing was sent: gone\\x1b[2J")
})
