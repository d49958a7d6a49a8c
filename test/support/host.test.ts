import { expect, test } from "bun:test"
import { existsSync } from "node:fs"
import { join } from "node:path"
import { Background, scratchDirectory } from "./host.ts"
import { untilSync } from "./wait.ts"

test("readPendingOutput reads what a program has written while the event loop was blocked", async () => {
  using scratch = scratchDirectory()
  const written = join(scratch.path, "written")
  const program = new Background(["sh", "-c", `seq 5000; : > ${written}; read line`], { PATH: process.env.PATH! })
  untilSync(() => existsSync(written))
  await program.readPendingOutput()
  const { stdout } = program
  program.closeInput()
  await program.ended
  expect(stdout).toEndWith("\n5000\n")
})
