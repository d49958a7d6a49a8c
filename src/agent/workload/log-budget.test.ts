import { expect, test } from "bun:test"
import { fairShare } from "./log-budget.ts"

test.each([
  ["logs that fit have no limit", [40_000, 60_000], Infinity],
  ["large logs share equally", [70_000, 900_000], 50_000],
  ["large logs share what the small ones leave", [90_000, 10_000, 0, 80_000], 45_000],
  ["each log keeps a few lines, however many there are", Array<number>(100).fill(9_000), 8_192],
])("%s", (_, sizes, share) => {
  expect(fairShare(sizes, 100_000)).toBe(share)
})
