import { afterEach, beforeEach, expect, test } from "bun:test"
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { DiskThread, type DiskWrite } from "./disk-thread.ts"
import { close, pipe } from "../libc.ts"
import { until, watchForAbsence } from "../../../test/support/wait.ts"

let dir: string
let disk: DiskThread
beforeEach(() => {
  dir = mkdtempSync(join(tmpdir(), "ovl-disk-"))
  disk = new DiskThread()
  disk.start()
})
afterEach(() => {
  disk.close()
  rmSync(dir, { recursive: true })
})

function writing(name: string, content: string): DiskWrite {
  const path = join(dir, name)
  return { path, content, steps: [["writeFileSync", path, content]] }
}
const read = (name: string) => readFileSync(join(dir, name), "utf8")

/** Makes the thread wait for the end of a pipe, and returns the function that ends it. */
function hang(): () => void {
  const { reader, writer } = pipe()
  disk.write({
    path: dir,
    steps: [
      ["readSync", reader, new Uint8Array(1)],
      ["closeSync", reader],
    ],
  })
  return () => close(writer)
}

test("late writes keep their order, and `commit` waits for them", async () => {
  const release = hang()
  for (let count = 1; count <= 1_000; count++) disk.write(writing("file", `${count}`))
  const saved = disk.commit()
  const early = await Promise.race([saved, watchForAbsence(50).then(() => "waits")])
  const whileLate = { early, pending: disk.pendingContent(join(dir, "file")), responds: disk.responds(dir) }
  release()
  await saved
  expect(whileLate).toEqual({ early: "waits", pending: "1000", responds: false })
  expect(read("file")).toBe("1000")
})

test("a late write that fails makes `commit` reject, and is repeated before later files are written", async () => {
  const release = hang()
  disk.write(writing("missing/file", "kept"))
  disk.write({ ...writing("missing/file", "kept"), isOptional: true })
  disk.write(writing("later", "too"))
  release()
  await expect(disk.commit()).rejects.toMatchObject({ code: "data_unusable" })
  expect(readdirSync(dir)).toEqual([])
  mkdirSync(join(dir, "missing"))
  await until(() => !disk.failure)
  await disk.commit()
  expect(read("missing/file") + read("later")).toBe("kepttoo")
})

test("`commit` rejects if a late write fails while the daemon stops", async () => {
  const release = hang()
  disk.write(writing("missing/file", ""))
  const saved = disk.commit()
  release()
  disk.close()
  await expect(saved).rejects.toThrow("ENOENT")
})

test("a failed write is not repeated over a newer one", async () => {
  const release = hang()
  disk.write(writing("missing/file", "old"))
  const newer = writing("missing/file", "new")
  newer.steps.unshift(["mkdirSync", join(dir, "missing")])
  disk.write(newer)
  release()
  await disk.commit()
  disk.close()
  expect(read("missing/file")).toBe("new")
})

test("the late failure of an optional write refuses nothing", async () => {
  const release = hang()
  disk.write({ ...writing("missing/file", ""), isOptional: true })
  release()
  await expect(disk.commit()).resolves.toBeUndefined()
})
