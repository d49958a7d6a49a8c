import { expect, test } from "bun:test"
import { EGRESS_BRIDGE_NAME } from "../../model/kernel/dataplane.ts"
import { executableFor, executableOf } from "./executable.ts"

function elf(machine: number, content: string = EGRESS_BRIDGE_NAME): Buffer {
  const bytes = Buffer.from(`${"\x7fELF".padEnd(64, "\0")}${content}`)
  bytes.writeUInt16LE(machine, 18)
  return bytes
}

const x64 = executableOf(elf(62), "x64")
const arm64 = executableOf(elf(183), "arm64")

test("each host gets the executable for its processor", () => {
  expect(executableFor("Linux x86_64", [arm64, x64])).toBe(x64)
  expect(executableFor("Linux aarch64", [arm64, x64])).toBe(arm64)
  expect(() => executableFor("Linux aarch64", [x64])).toThrow("the host is Linux aarch64, and the executable is for")
})

test("an empty file, an archive and another program are refused", () => {
  for (const bytes of [Buffer.alloc(0), Buffer.concat([Buffer.from("tar"), elf(62)]), elf(62, "ls")])
    expect(() => executableOf(bytes, "file")).toThrow("file is not an executable of ovl")
})
