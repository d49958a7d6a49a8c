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
