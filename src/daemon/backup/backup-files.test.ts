import { afterAll, expect, test } from "bun:test"
import { existsSync, mkdtempSync, rmSync, utimesSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { BackupFiles } from "./backup-files.ts"

const MINUTE = 60_000
const NOW = Date.UTC(2026, 0, 2)

const dir = mkdtempSync(join(tmpdir(), "ovl-backup-files-"))
afterAll(() => rmSync(dir, { recursive: true }))

test("pruning deletes an abandoned unfinished file, and keeps one that another server is writing", async () => {
  const files = new BackupFiles(dir, "1f0c2a9b77")
  const unfinished = [NOW - 90 * MINUTE, NOW - MINUTE].map((time) => {
    const path = `${files.path(time)}.0a1b2c.part`
    writeFileSync(path, "")
    utimesSync(path, new Date(time), new Date(time))
    return path
  })
  await files.prune(1, NOW)
  expect(unfinished.map(existsSync)).toEqual([false, true])
})
