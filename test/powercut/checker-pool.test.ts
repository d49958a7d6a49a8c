import { expect, test } from "bun:test"
import { linesOf } from "../support/lines.ts"
import { ask } from "./checker-pool.ts"

test("a checker that dies between two images is reported as dead", async () => {
  const dying = "exec <&-; echo closed; sleep 0.2; echo crashed >&2; exit 3"
  const process = Bun.spawn(["sh", "-c", dying], { stdin: "pipe", stdout: "pipe", stderr: "pipe" })
  const lines = linesOf(process.stdout)
  await lines.next()
  const finding = await ask({ process, lines }, { dir: "image", self: "server", joined: false })
  expect(finding).toEqual({ died: "exit status 3 crashed" })
})
