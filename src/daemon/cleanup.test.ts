import { expect, test } from "bun:test"
import { mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { FakeKernel } from "../kernel/fake/fake-kernel.ts"
import { cleanUpAfterLeave } from "./cleanup.ts"

test("removes what killed processes left, and keeps the user's files", async () => {
  const dir = mkdtempSync(join(tmpdir(), "cleanup-"))
  const left = ["node.json.71.new", "wireguard.json.71.new", "capture-0123456789abcdef.sock"]
  for (const name of [...left, "node.json", "notes.71.new"]) writeFileSync(join(dir, name), "")
  await cleanUpAfterLeave({ runDir: dir, dataDir: dir, kernel: new FakeKernel(), warn: () => {} })
  const kept = readdirSync(dir)
  rmSync(dir, { recursive: true })
  expect(kept).toEqual(["notes.71.new"])
})
