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

test("UTF-8 and UTF-16 are read with and without their marks", () => {
  const utf16 = Buffer.from(`\ufeff${TEXT}`, "utf16le")
  for (const bytes of [Buffer.from(TEXT), Buffer.from(`\ufeff${TEXT}`), utf16, Buffer.from(utf16).swap16()])
    expect(read(bytes)).toBe(TEXT)
  expect(read("")).toBe("")
  expect(read(Buffer.from("a \ufffd\n"))).toBe("a \ufffd\n")
})

test("all line ends become \\n", () => {
  expect(read("# a\rb: 1\r")).toBe("# a\nb: 1\n")
  expect(read("a\r\n\r\nb\n")).toBe("a\n\nb\n")
})

test("any other encoding is refused with its line", () => {
  expect(read("a: 1\nname: B\xfcro\n")).toBe("text_undecodable: cannot read f: line 2: the byte 0xfc is not UTF-8")
  expect(read("\xef\xbb\xbfa\r\nb\rc \x80")).toBe("text_undecodable: cannot read f: line 3: the byte 0x80 is not UTF-8")
  expect(read("a\nb \xe2\x82")).toBe("text_undecodable: cannot read f: line 2: the byte 0xe2 is not UTF-8")
})

test("UTF-16 without a mark, and UTF-16 that is broken", () => {
  expect(read(Buffer.from("a\nb\n", "utf16le"))).toBe(
    "text_undecodable: cannot read f: line 1: there is a NUL character",
  )
  expect(read("\xff\xfea\0\n\0b\0c")).toBe(
    "text_undecodable: cannot read f: line 2: a character is not UTF-16, as the rest of the file is",
  )
})

test("a NUL is a warning where warnings are allowed, but not in UTF-16 without a mark", () => {
  const warnings: string[] = []
  const lenient = (bytes: Uint8Array) => decodeTextFile("f", bytes, (message) => warnings.push(message))
  expect(lenient(Buffer.from("a: 1\n# b\0c\0\n"))).toBe("a: 1\n# b\ufffdc\ufffd\n")
  const littleEndian = Buffer.from("a: 1\n", "utf16le")
  for (const bytes of [littleEndian, Buffer.from(littleEndian).swap16()])
    expect(() => lenient(bytes)).toThrow("there is a NUL character")
  expect(warnings).toEqual(["f: line 2: there is a NUL character; it is read as U+FFFD"])
})
