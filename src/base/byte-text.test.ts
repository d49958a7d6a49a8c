import { expect, test } from "bun:test"
import { bytesFromText, foreignByte, textFromBytes } from "./byte-text.ts"

test("any bytes survive a round trip through text", () => {
  const samples = [
    "Gr\xfc\xdfe",
    "caf\xe9",
    "\xff\xfe\x80",
    "\xe2\x82",
    "\xed\xa0\x80",
    "\xf0\x9f\x98",
    "\xc0\x80",
    "a\xc3",
  ]
  for (const sample of samples) {
    const bytes = Buffer.from(sample, "latin1")
    expect(Buffer.from(bytesFromText(textFromBytes(bytes))).toString("latin1")).toBe(sample)
  }
  expect(textFromBytes(Buffer.from("\ufeffé😀\ufffd"))).toBe("\ufeffé😀\ufffd")
  expect(textFromBytes(Buffer.from("é\xe9", "latin1"))).not.toBe(textFromBytes(Buffer.from("é\xe8", "latin1")))
})

test("the first byte that is not UTF-8", () => {
  expect(foreignByte(textFromBytes(Buffer.from("caf\xe9\xff", "latin1")))).toBe("0xe9")
  expect(foreignByte("café \ufffd")).toBeNull()
})
