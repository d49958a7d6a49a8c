import { expect, test } from "bun:test"
import { OvlError } from "../../base/errors.ts"
import { errorText } from "./error.ts"
import { styleFor } from "./style.ts"

test.each([
  [true, "ovl: db has failed:\n  no disk\nhint: look\n"],
  [false, "ovl: db has failed:\\n  no disk\nhint: look\n"],
])("an error with another hint keeps its lines only if it is meant to have some: %p", (hasLines, expected) => {
  const error = new OvlError("lab_command_failed", "db has failed:\n  no disk", { hasLines })
  expect(errorText(error.reworded({ hint: "look" }), false, false, styleFor(false, true, {}))).toBe(expected)
})
