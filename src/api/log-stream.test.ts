import { afterEach, beforeEach, expect, test } from "bun:test"
import { closeSync, mkdtempSync, openSync, readdirSync, renameSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { tryLock } from "../linux/libc.ts"
import { GAP_NOTICE, logStream } from "./log-stream.ts"
import { nextTurn, watchForAbsence } from "../../test/support/wait.ts"

let dir: string
beforeEach(() => {
  dir = mkdtempSync(join(tmpdir(), "ovl-log-"))
})
afterEach(() => rmSync(dir, { recursive: true }))

const lines = (from: number, to: number) => Array.from({ length: to - from }, (_, n) => `line ${from + n}\n`).join("")

/** Returns the text streamed from a log that starts as `first`, and that `change` modifies after one read. */
function follow(first: string, change: (path: string) => void): Promise<string> {
  const path = join(dir, "w.log")
  writeFileSync(path, first)
  let reads = 0
  const more = () => {
    if (++reads === 2) change(path)
    return reads < 2
  }
  return new Response(logStream(path, { more, signal: new AbortController().signal })).text()
}

test("continues without a notice after a trim, also if the log has grown beyond its former size", async () => {
  expect(await follow(lines(0, 1_000), (path) => writeFileSync(path, lines(500, 3_000)))).toBe(lines(0, 3_000))
})

test("continues without a notice if the trim cut into the last lines that were sent, unless they repeat", async () => {
  expect(await follow(lines(0, 10), (path) => writeFileSync(path, lines(8, 20)))).toBe(lines(0, 20))
  expect(await follow("ok\nok\nok\n", (path) => writeFileSync(path, "ok\n"))).toBe(`ok\nok\nok\n${GAP_NOTICE}ok\n`)
})

test("reports lines that were trimmed before they were read, and cuts none", async () => {
  const text = await follow(`${lines(0, 10)}li`, (path) => writeFileSync(path, lines(500, 600)))
  expect(text).toBe(lines(0, 10) + GAP_NOTICE + lines(500, 600))
})

test("waits for a trim that has moved the last lines, and has not yet cut off the rest", async () => {
  const text = follow(lines(8, 10) + lines(2, 10), () => {})
  const trimmer = openSync(join(dir, "w.log"), "r")
  tryLock(trimmer)
  await nextTurn()
  writeFileSync(join(dir, "w.log"), lines(8, 10))
  closeSync(trimmer)
  expect(await text).toBe(lines(8, 10))
})

test("continues with the new file after a rotation", async () => {
  const text = await follow(lines(0, 10), (path) => {
    writeFileSync(path, lines(10, 12), { flag: "a" })
    renameSync(path, `${path}.1`)
    writeFileSync(path, lines(12, 14))
  })
  expect(text).toBe(lines(0, 14))
})

test("leaves no descriptor open if the stream is cancelled just before more output", async () => {
  const path = join(dir, "w.log")
  writeFileSync(path, "")
  const before = readdirSync("/proc/self/fd")
  const stream = logStream(path, { more: () => true, signal: new AbortController().signal })
  await nextTurn()
  await stream.cancel()
  writeFileSync(path, "one\n")
  await watchForAbsence(300)
  expect(readdirSync("/proc/self/fd").length).toBeLessThanOrEqual(before.length)
})

test("sends a last line without a newline", async () => {
  expect(await follow("one\ntwo", () => {})).toBe("one\ntwo")
})
