import { afterEach, beforeEach, expect, test } from "bun:test"
import {
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { OvlError } from "../../base/errors.ts"
import { silentLog } from "../../base/log.ts"
import { systemClock } from "../../linux/runtime/system-clock.ts"
import { openStandaloneStore } from "../open.ts"
import { until } from "../../../test/support/wait.ts"

let dir = ""
beforeEach(() => {
  dir = mkdtempSync(join(tmpdir(), "ovl-store-"))
})
afterEach(() => rmSync(dir, { recursive: true }))

const open = (path = dir) => openStandaloneStore({ dir: path, clock: systemClock, log: silentLog })

function openFiles(pid: number): string[] {
  const fds = `/proc/${pid}/fd`
  return readdirSync(fds).map((fd) => {
    try {
      return readlinkSync(join(fds, fd))
    } catch {
      return "closed meanwhile"
    }
  })
}

async function refusal(promise: Promise<unknown>): Promise<OvlError> {
  try {
    await promise
  } catch (thrown) {
    if (thrown instanceof OvlError) return thrown
    throw thrown
  }
  throw new Error("it was not refused")
}

test("only the owner can access the directory and its files", async () => {
  const store = await open(join(dir, "a", "b"))
  await store.transact({ operations: [{ op: "put", key: "k", value: new Uint8Array(9) }] })
  const inside = join(dir, "a", "b", "store")
  const modes = readdirSync(inside)
    .sort()
    .map((name) => `${name} ${(statSync(join(inside, name)).mode & 0o777).toString(8)}`)
  expect([`${(statSync(inside).mode & 0o777).toString(8)}`, ...modes]).toEqual([
    "700",
    "data.mdb 600",
    "lock.mdb 600",
    "owner 600",
    "reserve 600",
    "wal 600",
  ])
  await store.close()
})

test("a second daemon is refused with the pid of the first, until that one ends", async () => {
  const first = await open()
  const error = await refusal(open())
  expect(error).toMatchObject({ code: "data_in_use", kind: "conflict" })
  expect(error.message).toContain(`pid ${process.pid}`)
  expect(readFileSync(join(dir, "store", "owner"), "utf8")).toBe(`${process.pid}\n`)
  await first.close()
  await (await open()).close()
})

test("a child process does not keep the lock", async () => {
  const store = await open()
  const child = Bun.spawn(["sleep", "60"])
  // Between fork and exec the child has all of this process's descriptors, including the lock's, so wait for the exec.
  await until(() => !openFiles(child.pid).some((path) => path.endsWith("/owner")))
  await store.close()
  await (await open()).close()
  child.kill()
  await child.exited
})

test("an unusable path is refused", async () => {
  writeFileSync(join(dir, "file"), "")
  expect((await refusal(open(join(dir, "file")))).code).toBe("data_unusable")
  mkdirSync(join(dir, "d", "store", "data.mdb"), { recursive: true })
  expect((await refusal(open(join(dir, "d")))).code).toBe("data_unusable")
  // The refused attempt has not kept the directory's lock, so the store opens once the obstacle is removed.
  rmSync(join(dir, "d", "store", "data.mdb"), { recursive: true })
  await (await open(join(dir, "d"))).close()
})
