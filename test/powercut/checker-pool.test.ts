import { expect, test } from "bun:test"
import { linesOf } from "../support/lines.ts"
import { ask } from "./checker-pool.ts"

test.each(["is dying", "has ended"])("a checker that %s when it gets the next image counts as dead", async (state) => {
  const dying = "exec <&-; echo closed; sleep 0.2; echo crashed >&2; exit 3"
  const process = Bun.spawn(["sh", "-c", dying], { stdin: "pipe", stdout: "pipe", stderr: "pipe" })
  const lines = linesOf(process.stdout)
  await lines.next()
  if (state === "has ended") await process.exited
  const finding = await ask({ process, lines }, { dir: "image", self: "server", joined: false })
  expect(finding).toEqual({ died: "exit status 3 crashed" })
})
