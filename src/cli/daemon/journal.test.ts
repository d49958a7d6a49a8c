import { afterAll, expect, test } from "bun:test"
import { closeSync, fstatSync, openSync } from "node:fs"
import { isJournal } from "./start.ts"

const fd = openSync(import.meta.path, "r")
afterAll(() => closeSync(fd))

test("only the file that JOURNAL_STREAM names is the journal", () => {
  const { dev, ino } = fstatSync(fd)
  expect(isJournal(`${dev}:${ino}`, fd)).toBe(true)
  expect(isJournal(`${dev}:${ino + 1}`, fd)).toBe(false)
  expect(isJournal(undefined, fd)).toBe(false)
})
