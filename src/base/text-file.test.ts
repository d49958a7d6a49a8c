import { expect, test } from "bun:test"
import type { OvlError } from "./errors.ts"
import { decodeTextFile } from "./text-file.ts"

function read(bytes: Uint8Array | string): string {
  try {
    return decodeTextFile("f", typeof bytes === "string" ? Buffer.from(bytes, "latin1") : bytes)
  } catch (error) {
    return `${(error as OvlError).code}: ${(error as Error).message}`
  }
}

const TEXT = "name: Büro\n# 日本 😀\n"

test("UTF-8 is read with and without its byte order mark", () => {
  for (const text of [TEXT, `\ufeff${TEXT}`]) expect(read(Buffer.from(text))).toBe(TEXT)
  expect(read("")).toBe("")
  expect(read(Buffer.from("a \ufffd\n"))).toBe("a \ufffd\n")
})

test("all line ends become \\n", () => {
  expect(read("# a\rb: 1\r")).toBe("# a\nb: 1\n")
  expect(read("a\r\n\r\nb\n")).toBe("a\n\nb\n")
})

test.each([
  ["Windows-1252", Buffer.from("name: Büro", "latin1")],
  ["UTF-16", Buffer.from(`\ufeff${TEXT}`, "utf16le")],
  ["UTF-16 without a byte order mark", Buffer.from("a: 1", "utf16le")],
  ["a character that is cut off", Buffer.from("€").subarray(0, 2)],
])("%s is refused", (_, bytes) => {
  expect(read(bytes)).toBe("text_undecodable: cannot read f: it is not UTF-8 text")
})
