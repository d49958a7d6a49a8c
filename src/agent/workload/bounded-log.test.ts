import { afterEach, beforeEach, expect, spyOn, test } from "bun:test"
import * as fs from "node:fs"
import { mkdtempSync, readFileSync, renameSync, rmSync, statSync, truncateSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { freeSpaceOf } from "../../linux/files/free-space.ts"
import { BoundedLog } from "./bounded-log.ts"

let dir: string
beforeEach(() => {
  dir = mkdtempSync(join(tmpdir(), "ovl-log-"))
})
afterEach(() => rmSync(dir, { recursive: true }))

const line = (n: number) => new TextEncoder().encode(`line ${String(n).padStart(4, "0")}\n`)

test("never exceeds its limit, and keeps the newest whole lines", () => {
  const path = join(dir, "w.log")
  const log = new BoundedLog(path, 200)
  for (let n = 0; n < 100; n++) {
    log.append(line(n))
    expect(statSync(path).size).toBeLessThanOrEqual(200)
  }
  log.close()
  const lines = readFileSync(path, "utf8").trimEnd().split("\n")
  expect(lines.at(-1)).toBe("line 0099")
  expect(lines.length).toBeGreaterThanOrEqual(10)
  for (const each of lines) expect(each).toMatch(/^line \d{4}$/)
})

test("keeps the end of a chunk larger than the limit", () => {
  const path = join(dir, "w.log")
  const log = new BoundedLog(path, 200)
  log.append(new TextEncoder().encode(`${"x".repeat(1000)}end`))
  log.close()
  expect(readFileSync(path, "utf8")).toBe(`${"x".repeat(97)}end`)
})

test.each([
  ["truncated", (path: string) => truncateSync(path)],
  ["renamed", (path: string) => renameSync(path, `${path}.1`)],
  ["deleted", (path: string) => rmSync(path)],
])("has all later output after it was %s", (_, rotate) => {
  const path = join(dir, "w.log")
  const log = new BoundedLog(path, 200)
  for (let n = 0; n < 19; n++) log.append(line(n))
  rotate(path)
  for (const n of [19, 20, 21]) log.append(line(n))
  log.close()
  expect(readFileSync(path, "utf8")).toBe("line 0019\nline 0020\nline 0021\n")
})

test("lists the other logs only once while the budget is far off", () => {
  // The sparse log keeps the result independent of other programs that free space.
  fs.writeFileSync(join(dir, "other.log"), "")
  truncateSync(join(dir, "other.log"), Math.floor(freeSpaceOf(dir).freeBytes / 8))
  using listing = spyOn(fs, "readdirSync")
  const log = new BoundedLog(join(dir, "w.log"), 200_000)
  for (let n = 0; n < 10; n++) log.append(new Uint8Array(40_000))
  log.close()
  expect(listing).toHaveBeenCalledTimes(1)
})

test("continues an existing file", () => {
  const path = join(dir, "w.log")
  for (let n = 0; n < 30; n++) {
    const log = new BoundedLog(path, 200)
    log.append(line(n))
    log.close()
  }
  expect(statSync(path).size).toBeLessThanOrEqual(200)
  expect(readFileSync(path, "utf8")).toEndWith("line 0029\n")
})
