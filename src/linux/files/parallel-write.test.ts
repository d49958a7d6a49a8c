import { expect, test } from "bun:test"
import { closeSync, mkdtempSync, openSync, readFileSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { close, pipe, tryRead } from "../libc.ts"
import { AF_NETLINK, SOCK_CLOEXEC, SOCK_RAW, socket } from "../net/sockets.ts"
import { writeInBackground, writeInParallel } from "./parallel-write.ts"

const bytesOf = (text: string) => new TextEncoder().encode(text)

test("each write is complete when the call returns", () => {
  const directory = mkdtempSync(join(tmpdir(), "ovl-parallel-"))
  const paths = Array.from({ length: 30 }, (_, n) => join(directory, String(n)))
  const fds = paths.map((path) => openSync(path, "w"))
  try {
    writeInParallel(fds.map((fd, n) => ({ fd, bytes: bytesOf(`this is ${n}`) })))
    expect(paths.map((path) => readFileSync(path, "utf8"))).toEqual(paths.map((_, n) => `this is ${n}`))
  } finally {
    for (const fd of fds) closeSync(fd)
    rmSync(directory, { recursive: true })
  }
})

test("works with sockets, which have no file position", () => {
  const sockets = Array.from({ length: 3 }, () => socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, 0))
  try {
    // The request is RTM_GETLINK for index 1, and asks for an acknowledgement. The answer is not read.
    const bytes = new Uint8Array(32)
    const view = new DataView(bytes.buffer)
    view.setUint32(0, 32, true)
    view.setUint16(4, 18, true)
    view.setUint16(6, 5, true)
    view.setInt32(20, 1, true)
    expect(() => writeInParallel(sockets.map((fd) => ({ fd, bytes })))).not.toThrow()
  } finally {
    for (const fd of sockets) close(fd)
  }
})

test("throws for a failed write after the others have finished", () => {
  const directory = mkdtempSync(join(tmpdir(), "ovl-parallel-"))
  const path = join(directory, "right")
  const right = openSync(path, "w")
  const wrong = openSync("/dev/null", "r")
  try {
    const writes = [wrong, right].map((fd) => ({ fd, bytes: bytesOf("text") }))
    expect(() => writeInParallel(writes)).toThrow("EBADF")
    expect(readFileSync(path, "utf8")).toBe("text")
  } finally {
    closeSync(right)
    closeSync(wrong)
    rmSync(directory, { recursive: true })
  }
})

test("the event loop goes on during a write in the background", async () => {
  const { reader, writer } = pipe()
  // The data is more than a pipe holds, so the write ends only if this thread reads.
  const bytes = new Uint8Array(2_000_000)
  const written = writeInBackground([{ fd: writer, bytes }])
  for (let left = bytes.length; left > 0;) left -= tryRead(reader, new Uint8Array(65_536))
  await written
  close(writer)
  expect(tryRead(reader, bytes)).toBe(0)
  close(reader)
})
