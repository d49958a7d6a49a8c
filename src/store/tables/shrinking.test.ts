import { afterEach, beforeEach, expect, test } from "bun:test"
import { existsSync, mkdirSync, mkdtempSync, rmSync, statSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { silentLog } from "../../base/log.ts"
import type { Backend } from "./backend.ts"
import { openLmdbBackend } from "./lmdb-backend.ts"

let dir: string
let backend: Backend
beforeEach(() => {
  dir = mkdtempSync(join(tmpdir(), "ovl-shrinking-"))
  backend = openLmdbBackend(dir, silentLog)
})
afterEach(async () => {
  await backend.close()
  rmSync(dir, { recursive: true })
})

const MIB = 1_048_576
const file = () => statSync(join(dir, "store/data.mdb"))
const value = (bytes: number, fill: number) => new Uint8Array(bytes).fill(fill)

function digest({ tables }: Backend): Record<string, string> {
  const rowsOf = (name: keyof typeof tables) =>
    tables[name].page("", null, 10_000).map((row) => `${row.key}=${Bun.hash.crc32(row.value)}`)
  return { entries: rowsOf("entries").join(), log: rowsOf("log").join(), raft: rowsOf("raft").join() }
}

/** Fills the data file and deletes most of it again, leaving rows of many sizes in the second set of state tables. */
async function fillAndDelete(): Promise<void> {
  await backend.commit(
    ({ entries, log, raft }) => {
      for (let i = 0; i < 5_000; i++) entries.put(`small/${i}`, value(i % 100, i))
      for (let i = 0; i < 6; i++) entries.put(`large/${i}`, value(MIB, i))
      for (let i = 0; i < 70; i++) log.put(`gone/${i}`, value(MIB, i))
      log.put("\0\0\x01", value(10, 1))
      raft.put("numbers", value(10, 2))
    },
    await backend.stage(),
  )
  await backend.commit(({ log }) => {
    for (let i = 0; i < 70; i++) log.delete(`gone/${i}`)
  })
}

async function reopen(): Promise<void> {
  await backend.close()
  backend = openLmdbBackend(dir, silentLog)
}

test("a smaller file has the same rows, and a commit that waited for it survives a restart", async () => {
  await fillAndDelete()
  const before = digest(backend)
  await Promise.all([backend.shrink(), backend.commit(({ leases }) => leases.put("later", value(1, 3)))])
  expect(file().size).toBeLessThan(8 * MIB)
  expect({ mode: file().mode & 0o777, replaced: backend.replacedError() }).toEqual({ mode: 0o600, replaced: null })
  expect(digest(backend)).toEqual(before)
  await reopen()
  expect(digest(backend)).toEqual(before)
  expect(backend.tables.leases.get("later")).toEqual(value(1, 3))
})

test("a reader keeps its state while the file is replaced", async () => {
  await fillAndDelete()
  const pinned = backend.pin()
  await backend.shrink()
  await backend.commit(({ entries }) => entries.delete("large/1"))
  expect(pinned.tables.entries.get("large/1")).toEqual(value(MIB, 1))
  pinned.release()
  expect(backend.tables.entries.get("large/2")).toEqual(value(MIB, 2))
})

test("a copy that is interrupted leaves the data file as it was, and the next start removes its remains", async () => {
  await fillAndDelete()
  const before = digest(backend)
  const { ino } = file()
  void backend.shrink()
  await backend.close()
  mkdirSync(join(dir, "store/shrinking"))
  writeFileSync(join(dir, "store/shrinking/data.mdb"), "half a copy")
  backend = openLmdbBackend(dir, silentLog)
  expect({ ino: file().ino, remains: existsSync(join(dir, "store/shrinking")) }).toEqual({ ino, remains: false })
  expect(digest(backend)).toEqual(before)
})
