import { expect, test } from "bun:test"
import { findingsOrError, ok } from "./check.ts"
import { outputOf } from "./host-programs.ts"

test("a program that is missing or fails has no output", () => {
  expect(outputOf("echo", ["text"])).toBe("text\n")
  expect(outputOf("no-such-program", [])).toBeNull()
  expect(outputOf("false", [])).toBeNull()
})

test("a program that does not end is not taken for a missing one", () => {
  expect(findingsOrError(() => [ok(outputOf("sleep", ["60"], 50) ?? "not installed")])).toMatchObject([
    { level: "warning", detail: "the check failed: `sleep 60` did not end within 0.05 s" },
  ])
})
