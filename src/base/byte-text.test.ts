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

test("a byte is escaped exactly if no valid character begins with it", () => {
  const strict = new TextDecoder("utf-8", { fatal: true })
  const isCharacter = (bytes: Uint8Array) => {
    try {
      return strict.decode(bytes) !== ""
    } catch {
      return false
    }
  }
  const followers = [0x41, 0x80, 0x8f, 0x90, 0x9f, 0xa0, 0xbf, 0xc0]
  for (let first = 0x80; first <= 0xff; first++)
    for (const second of followers)
      for (const rest of [[], [0x80], [0x80, 0x80], [0x80, 0x41]]) {
        const bytes = Uint8Array.of(first, second, ...rest, 0xff)
        const text = textFromBytes(bytes)
        const isValid = [2, 3, 4].some((length) => isCharacter(bytes.subarray(0, length)))
        expect([bytesFromText(text), text.charCodeAt(0) !== 0xdc00 + first]).toEqual([bytes, isValid])
      }
})
