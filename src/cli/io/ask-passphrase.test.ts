import { expect, test } from "bun:test"
import { PassThrough } from "node:stream"
import { typedLine } from "./ask-passphrase.ts"

test("Ctrl-U erases the line, and Backspace a character", async () => {
  expect(await typedLine(new PassThrough().end("wrong\x15secreü\x7ft\r"))).toBe("secret")
})
