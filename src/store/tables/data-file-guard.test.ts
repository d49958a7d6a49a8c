import { afterEach, beforeEach, expect, spyOn, test } from "bun:test"
import { cpSync, mkdtempSync, readFileSync, renameSync, rmSync, utimesSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import type { OvlError } from "../../base/errors.ts"
import { silentLog } from "../../base/log.ts"
import { systemClock } from "../../linux/runtime/system-clock.ts"
import { openStandaloneStore } from "../open.ts"
import type { Store } from "../store.ts"
import { DataFileGuard } from "./data-file-guard.ts"
import { openLmdbBackend } from "./lmdb-backend.ts"

let top: string
let dir: string
beforeEach(() => {
  top = mkdtempSync(join(tmpdir(), "ovl-guard-"))
  dir = join(top, "data")
})
afterEach(() => rmSync(top, { recursive: true }))

const file = () => join(dir, "store/data.mdb")
const codeOf = (work: () => unknown) =>
  Promise.try(work).then(
    () => "ok",
    (error: OvlError) => error.code,
  )
const put = (store: Store, key: string) => store.kv([{ verb: "set", key, value: new Uint8Array(1), flags: 0n }])

test.each<[string, (old: Buffer) => void]>([
  ["removed", () => rmSync(dir, { recursive: true })],
  ["moved", () => renameSync(dir, `${dir}.away`)],
  [
    "replaced by a copy",
    () => {
      cpSync(file(), `${file()}.copy`)
      renameSync(`${file()}.copy`, file())
    },
  ],
  ["parted from its write-ahead file", () => rmSync(join(dir, "store/wal"))],
  ["overwritten by an older copy", (old) => writeFileSync(file(), old, { flag: "r+" })],
])("a data file that was %s is noticed", async (_, change) => {
  const backend = openLmdbBackend(dir, silentLog)
  const old = readFileSync(file())
  await backend.commit((tables) => tables.entries.put("a", new Uint8Array(1)))
  utimesSync(file(), 1, 1)
  expect(backend.replacedError()).toBeNull()
  change(old)
  expect(backend.replacedError()?.code).toBe("store_replaced")
  await backend.close()
})

test("a data file that was overwritten takes no commit", async () => {
  const backend = openLmdbBackend(dir, silentLog)
  const old = readFileSync(file())
  await backend.commit((tables) => tables.entries.put("a", new Uint8Array(1)))
  writeFileSync(file(), old, { flag: "r+" })
  const codes = [await codeOf(() => backend.commit(() => {})), await codeOf(() => backend.commitNow(() => {}))]
  expect(codes).toEqual(["store_replaced", "store_replaced"])
  await backend.close()
})

test("a write during which the directory is moved is not acknowledged, and reads continue", async () => {
  const store = await openStandaloneStore({ dir, clock: systemClock, log: silentLog })
  await put(store, "before")
  const { checkContent } = DataFileGuard.prototype
  const spy = spyOn(DataFileGuard.prototype, "checkContent").mockImplementation(function (this: DataFileGuard) {
    spy.mockRestore()
    checkContent.call(this)
    renameSync(dir, `${dir}.away`)
  })
  expect([await codeOf(() => put(store, "during")), await codeOf(() => store.barrier())]).toEqual([
    "outcome_unknown",
    "ok",
  ])
  renameSync(`${dir}.away`, dir)
  await put(store, "after")
  await store.close()
})

test("a single server serves reads while its directory is away, and writes again when it is back", async () => {
  const open = () => openStandaloneStore({ dir, clock: systemClock, log: silentLog })
  const store = await open()
  await put(store, "before")
  renameSync(dir, `${dir}.away`)
  expect([await codeOf(() => put(store, "refused")), await codeOf(() => store.barrier())]).toEqual([
    "store_replaced",
    "ok",
  ])
  renameSync(`${dir}.away`, dir)
  await put(store, "after")
  await store.close()
  const again = await open()
  expect(again.range("").entries.map(({ key }) => key)).toEqual(["after", "before"])
  await again.close()
})
