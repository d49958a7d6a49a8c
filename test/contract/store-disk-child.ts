/**
 * Runs in a mount namespace with a small file system at argv[2]: fills it in several ways and prints the result of the
 * store, one line each.
 */
import { writeSync } from "node:fs"
import { appendFileSync, rmSync, statfsSync, statSync, truncateSync, unlinkSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { OvlError } from "../../src/base/errors.ts"
import { silentLog } from "../../src/base/log.ts"
import { systemClock } from "../../src/linux/runtime/system-clock.ts"
import { REGISTRY_PREFIX } from "../../src/model/registry/keys.ts"
import { openStandaloneStore } from "../../src/store/open.ts"
import type { Operation, Store } from "../../src/store/store.ts"
import { DiskSpace } from "../../src/store/tables/disk-space.ts"
import { backOff } from "../support/wait.ts"

const disk = process.argv[2]!
const dir = join(disk, "data")
const junk = join(disk, "junk")

const print = (what: string, outcome: unknown) => writeSync(1, `${what}: ${outcome}\n`)
const open = () => openStandaloneStore({ dir, clock: systemClock, log: silentLog })
const put = (key: string, bytes: number): Operation => ({ op: "put", key, value: new Uint8Array(bytes).fill(7) })
const putCheck = (id: string, status: string, notes = ""): Operation => ({
  op: "put",
  key: `${REGISTRY_PREFIX}checks/${id}`,
  value: Buffer.from(JSON.stringify({ check: { Status: status, Notes: notes } })),
})

async function outcome(action: Promise<unknown>): Promise<string> {
  try {
    await action
    return "ok"
  } catch (thrown) {
    return thrown instanceof OvlError ? thrown.code : String(thrown)
  }
}

const set = (store: Store, key: string, bytes: number) =>
  store.kv([{ verb: "set", key, value: new Uint8Array(bytes).fill(7), flags: 0n }])

/** Room comes back when the store has written what it has applied, so a refusal is final only after some time. */
async function lasting(write: () => Promise<unknown>): Promise<string> {
  for (let attempts = 1; ; attempts++) {
    const code = await outcome(write())
    if (code === "ok" || attempts === 20) return code
    await backOff(50)
  }
}

/** Returns the number of the writes that succeeded. */
async function fill(what: string, write: (number: number) => Promise<unknown>): Promise<number> {
  for (let i = 0; ; i++) {
    const code = await lasting(() => write(i))
    if (code === "ok") continue
    print(what, code)
    return i
  }
}

async function* flowing(all: Uint8Array[]): AsyncGenerator<Uint8Array> {
  yield* all
}

/** Leaves less than the store's reserve. */
function fillDisk(): void {
  const { bavail, bsize } = statfsSync(disk)
  writeFileSync(junk, new Uint8Array(bavail * bsize - 65_536))
}

const run = (...command: string[]) => Bun.spawnSync(command, { stdio: ["ignore", "inherit", "inherit"] }).exitCode

let store = await open()
await store.transact({ operations: [put("small", 10), putCheck("old", "passing")] })
const session = { name: "", node: "n", behavior: "release" as const, lockDelayMs: 0, ttl: "", ttlMs: 0, checks: [] }
await store.createSession({ ...session, id: "s" })
const locking = { key: "lock", value: new Uint8Array(10), flags: 0n, session: "s" }
await store.kv([{ verb: "lock", ...locking }])
const pieces: Uint8Array[] = []
for await (const piece of store.exportSnapshot({ areas: [""] }).chunks) pieces.push(piece)
const count = await fill("a key on the full disk", (i) => set(store, `big/${i}`, 262_144))
print("reads", store.range("big/").entries.length === count && store.get("small") !== undefined)
print("the reserve", statSync(join(dir, "store", "reserve")).size)
print("a record", await outcome(store.transact({ operations: [put("x", 1)] })))
print("a registration", await outcome(store.transact({ operations: [putCheck("new", "passing")] })))
print("a check's status", await outcome(store.transact({ operations: [putCheck("old", "critical")] })))
print("a check one byte longer", await outcome(store.transact({ operations: [putCheck("old", "critical", "x")] })))
print("a lease", await outcome(store.grantLease("l", 10_000)))
print("a set", await outcome(store.kv([{ verb: "set", key: "x", value: new Uint8Array(1), flags: 0n }])))
print("a session", await outcome(store.createSession({ ...session, id: "t" })))
print("a restore", await outcome(store.importSnapshot(flowing(pieces), { areas: [""] })))
await fill("a record beyond the reserve", (i) => store.transact({ operations: [put(`record/${i}`, 262_144)] }))
print("the end of a session", await outcome(store.destroySession("s")))
print("its key", store.get("lock")?.lease)
print("a deletion", await outcome(store.transact({ operations: [{ op: "delete", key: "big/0" }] })))
for (let i = 1; i < 12; i++) await outcome(store.transact({ operations: [{ op: "delete", key: `big/${i}` }] }))
print("deleted", 12 - store.range("big/", { limit: 12 }).entries.filter(({ key }) => Number(key.slice(4)) < 12).length)
await store.transact({ operations: [{ op: "deletePrefix", prefix: "record/" }] })
print("a key in the room of what was deleted", await lasting(() => set(store, "x", 262_144)))

await store.transact({ operations: [{ op: "deletePrefix", prefix: "" }] })
await store.close()
rmSync(dir, { recursive: true })
store = await open()
await store.transact({ operations: [put("k", 1)] })
// Without the space after the end of the file, as on a file system that cannot preallocate, the commit itself fails.
const dataFile = join(dir, "store", "data.mdb")
truncateSync(dataFile, statSync(dataFile).size)
fillDisk()
const burst = [put("x", 1_000_000), { op: "delete" as const, key: "k" }, put("y", 1_000_000)]
const outcomes = burst.map((operation) => outcome(store.transact({ operations: [operation] })))
print("writes and a deletion in one commit", (await Promise.all(outcomes)).join(" "))
await store.close()
store = await open()
print("opened on the full disk, reads", store.lastChange("k") === store.revision)
print("opened on the full disk, writes", await outcome(store.transact({ operations: [put("large", 1_000_000)] })))
unlinkSync(junk)
print("with room again", await lasting(() => store.transact({ operations: [put("large", 1_000_000)] })))
print("the reserve", statSync(join(dir, "store", "reserve")).size)
await store.close()

rmSync(dir, { recursive: true })
fillDisk()
writeFileSync(join(disk, "rest"), "", {})
writeFileSync(junk, new Uint8Array(statfsSync(disk).bavail * statfsSync(disk).bsize), { flag: "a" })
print("a new store on a full disk", await outcome(open()))
unlinkSync(junk)
print("and with room", await outcome(open().then((opened) => opened.close())))

const space = new DiskSpace(join(dir, "store"), silentLog)
fillDisk()
const commitsUntilRefill = (): number => {
  space.checkFullAfterFailure()
  let commits = 0
  for (; space.fullDiskError(); commits++) space.afterCommit()
  return commits
}
print("commits that may use the reserve after each failure", Array.from({ length: 6 }, commitsUntilRefill))
unlinkSync(junk)

// On a disk of 64 MiB the margin and the reserve have 4 MiB each. Of the store's file, only the size matters here.
run("mount", "-o", "remount,size=64m", disk)
const MIB = 1_048_576
const start = () => new DiskSpace(join(dir, "store"), silentLog)
const leaveFree = (path: string, mib: number) => {
  const { bavail, bsize } = statfsSync(disk)
  appendFileSync(path, new Uint8Array(bavail * bsize - mib * MIB))
}
const blamed = (space: DiskSpace): string => {
  const { keyBytes, isCrowded } = space.measure({ fileBytes: statSync(dataFile).size, unusedBytes: 0 })
  if (keyBytes > 0) return "nothing"
  return isCrowded ? "other files" : "keys"
}
appendFileSync(dataFile, new Uint8Array(8 * MIB))
blamed(start())
leaveFree(junk, 3.5)
print("after other files grew without a daemon, two starts blame", [blamed(start()), blamed(start())])
unlinkSync(junk)
leaveFree(junk, 9)
let running = start()
blamed(running)
leaveFree(junk, 7.5)
blamed(running)
leaveFree(junk, 3.5)
print("after they took the room before and after a stop, a start blames", blamed(start()))
unlinkSync(junk)
leaveFree(junk, 9)
running = start()
blamed(running)
appendFileSync(dataFile, new Uint8Array(9.5 * MIB))
print("after the store grew, the daemon and the next one blame", [blamed(running), blamed(start())])

print("remounted", run("mount", "-o", "remount,ro", disk))
print("read-only", await outcome(open()))
