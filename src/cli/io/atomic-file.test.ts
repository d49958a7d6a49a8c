import { afterAll, expect, spyOn, test } from "bun:test"
import {
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from "node:fs"
import { type FileHandle, open } from "node:fs/promises"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { OvlError } from "../../base/errors.ts"
import { writeAtomically } from "./atomic-file.ts"

const dir = mkdtempSync(join(tmpdir(), "ovl-atomic-"))
afterAll(() => rmSync(dir, { recursive: true }))

const bytes = new TextEncoder().encode("content")

async function refused(path: string): Promise<string> {
  const error = (await writeAtomically(path, (put) => put(bytes)).catch((each) => each)) as OvlError
  return `${error.code} ${error.exitStatus}`
}

test("creates with mode 0600, replaces an old file, follows a link", async () => {
  const path = join(dir, "new")
  await writeAtomically(path, (put) => put(bytes))
  expect([readFileSync(path, "utf8"), statSync(path).mode & 0o777]).toEqual(["content", 0o600])
  writeFileSync(join(dir, "old"), "before")
  symlinkSync(join(dir, "old"), join(dir, "link"))
  await writeAtomically(join(dir, "link"), (put) => put(bytes))
  expect(readFileSync(join(dir, "old"), "utf8")).toBe("content")
  expect(readdirSync(dir).sort()).toEqual(["link", "new", "old"])
})

test("a failure leaves the old file", async () => {
  const path = join(dir, "kept")
  writeFileSync(path, "before")
  const failing = writeAtomically(path, async (put) => {
    await put(bytes)
    throw new OvlError("internal", "it: is over")
  })
  expect(await failing.catch((each: OvlError) => each.code)).toBe("internal")
  expect(readFileSync(path, "utf8")).toBe("before")
  expect(readdirSync(dir).filter((name) => name.includes("part"))).toEqual([])
})

test("a disk that is found full only by the flush, as with NFS, leaves the old file", async () => {
  const path = join(dir, "unflushed")
  writeFileSync(path, "before")
  await using handle = await open(path)
  const full = Object.assign(new Error("fsync"), { code: "ENOSPC" })
  using _ = spyOn(Object.getPrototypeOf(handle) as FileHandle, "sync").mockImplementation(() => Promise.reject(full))
  await expect(writeAtomically(path, (put) => put(bytes))).rejects.toMatchObject({
    code: "file_unwritable",
    message: `cannot write ${path}: the disk is full`,
  })
  expect(readFileSync(path, "utf8")).toBe("before")
})

test("an interrupt removes the temporary file", async () => {
  const interrupted = writeAtomically(join(dir, "never"), async (put, signal) => {
    await put(bytes)
    process.kill(process.pid, "SIGINT")
    await new Promise((resolve) => signal.addEventListener("abort", resolve))
    throw new Error("aborted")
  })
  expect(await interrupted.catch((each: OvlError) => each.code)).toBe("interrupted")
  expect(readdirSync(dir).filter((name) => name.startsWith("never"))).toEqual([])
})

test("invalid paths", async () => {
  mkdirSync(join(dir, "folder"))
  expect(await refused(join(dir, "folder"))).toBe("file_special 2")
  expect(await refused("/dev/null")).toBe("file_special 2")
  expect(await refused(join(dir, "none", "x"))).toBe("folder_not_found 3")
  expect(await refused(join(dir, "old", "x"))).toBe("folder_not_found 3")
  expect(await refused("/proc/self/x")).toBe("file_unwritable 1")
  await expect(writeAtomically("/proc/self/x", async () => {})).rejects.toThrow(
    "/proc/self/x: files cannot be created there",
  )
})

test("syncs the file, and the directory after the rename", async () => {
  const path = join(dir, "durable")
  await using handle = await open(dir, "r")
  const synced: string[] = []
  const sync = spyOn(Object.getPrototypeOf(handle) as FileHandle, "sync").mockImplementation(async function (
    this: FileHandle,
  ) {
    const kind = (await this.stat()).isDirectory() ? "directory" : "file"
    synced.push(`${kind} ${readdirSync(dir).includes("durable") ? "after" : "before"}`)
  })
  await writeAtomically(path, (put) => put(bytes)).finally(() => sync.mockRestore())
  expect(synced).toEqual(["file before", "directory after"])
})
