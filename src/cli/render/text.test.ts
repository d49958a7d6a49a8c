import { expect, test } from "bun:test"
import { plural } from "../../base/name-list.ts"
import { relativeTime, alignedFacts, table, escapeControls } from "./text.ts"

test("tables are aligned, without trailing spaces", () => {
  const columns = { NAME: (row: [string, string]) => row[0], X: (row: [string, string]) => row[1] }
  expect(
    table(columns, [
      ["a", "1"],
      ["longer", ""],
    ]),
  ).toBe("NAME     X\na        1\nlonger\n")
  expect(table(columns, [])).toBe("NAME   X\n")
})

test("a table shows numbers and missing values, and leaves out a column that is false", () => {
  const rows = [{ count: 0 }, { count: null }, {}]
  expect(table<{ count?: number | null }>({ HIDDEN: false, COUNT: ({ count }) => count }, rows)).toBe(
    "COUNT\n0\n-\n-\n",
  )
})

test("facts", () => {
  expect(
    alignedFacts([
      ["a", "1"],
      ["long", "2"],
    ]),
  ).toBe("a      1\nlong   2\n")
})

test("control characters are escaped", () => {
  expect(escapeControls("a\x1b[31m\nb\tc\u0085\x7f")).toBe("a\\x1b[31m\\nb\\tc\\x85\\x7f")
  expect(escapeControls("grün")).toBe("grün")
})

test("relative times", () => {
  const now = Date.parse("2026-03-01T12:00:00Z")
  const from = (ms: number) => relativeTime(new Date(now + ms).toISOString(), now)
  expect(from(-500)).toBe("just now")
  expect(from(-30_000)).toBe("30 seconds ago")
  expect(from(-60_000)).toBe("1 minute ago")
  expect(from(-3 * 3_600_000)).toBe("3 hours ago")
  expect(from(86_399_700)).toBe("in 1 day")
  expect(from(-400 * 86_400_000)).toBe("1 year ago")
  expect(relativeTime("never", now)).toBe("never")
})

test("plurals", () => {
  expect([plural(0, "node"), plural(1, "node"), plural(2, "node")]).toEqual(["0 nodes", "1 node", "2 nodes"])
})

test("columns stay aligned with wide characters and combining marks", () => {
  const columns = { T: (row: string[]) => row[0], U: (row: string[]) => row[1] }
  const rows = [
    ["日本", "a"],
    ["e\u0301", "b"],
  ]
  expect(table(columns, rows)).toBe("T      U\n日本   a\ne\u0301      b\n")
})
