import { expect, test } from "bun:test"
import { ovl } from "../testing.ts"
import { line } from "./fixtures.ts"

test.each([
  ["rule add red --from a --from b --to c", "--from: takes only one value"],
  ["rule add red --from a", "--to"],
  ["rule add red --from a --to b --port 80:8080", "malformed"],
  ["network update red --closed --open", "exclude each other"],
  ["network update red", "an option"],
])("%s is refused without a daemon", async (words, why) => {
  const { status, stderr } = await ovl(line(words))
  expect([status, stderr]).toEqual([2, expect.stringContaining(why)])
})
