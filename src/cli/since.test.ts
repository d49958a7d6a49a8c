import { expect, test } from "bun:test"
import { parseSince } from "./since.ts"

test("a date without a zone is local midnight", () => {
  const { TZ } = process.env
  process.env.TZ = "Asia/Tokyo"
  try {
    expect(parseSince("2026-03-01", 0)).toBe("2026-02-28T15:00:00.000Z")
  } finally {
    process.env.TZ = TZ ?? "UTC"
  }
})

test("a day that the month does not have is refused", () => {
  expect(() => parseSince("2026-02-30", 0)).toThrow('--since: "2026-02-30" is not a time')
})

test.each(["2026-03-01 11:00 GMT", "2026-03-01 12:00:00+01", "2026-03-01T16:30+0530"])("%s has a zone", (text) => {
  expect(parseSince(text, 0)).toBe("2026-03-01T11:00:00.000Z")
})
