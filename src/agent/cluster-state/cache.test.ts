import { afterAll, expect, test } from "bun:test"
import { mkdirSync, mkdtempSync, readdirSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { basename, join } from "node:path"
import * as z from "zod"
import { silentLog } from "../../base/log.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import type { Change } from "../../model/cluster-state.ts"
import { STATE_FILES, type StateFileKind } from "../host/data-files.ts"
import { StateFiles } from "../host/state-file.ts"
import { ClusterStateCache } from "./cache.ts"
import { nextTurn } from "../../../test/support/wait.ts"

const directory = mkdtempSync(join(tmpdir(), "ovl-catalog-"))
afterAll(() => rmSync(directory, { recursive: true }))

/** Opens the state files of a folder. Their timers never fire. */
const filesIn = (folder: string) => new StateFiles(join(directory, folder), new ManualClock(), silentLog)

function open(folder: string | StateFiles, revision: () => number, changes: Change[] = []): ClusterStateCache {
  const stateFiles = typeof folder === "string" ? filesIn(folder) : folder
  const options = { stateFiles, clusterId: "c", nodeId: "n", clock: stateFiles.clock, log: silentLog }
  return new ClusterStateCache(options, () => ({ revision: revision(), epoch: 0, networks: null, changes }))
}

/** Saves revision 1, and then marks revision 2 and a file of the kind, which the disk refuses until `repair`. */
async function withRefusedFile(kind: StateFileKind) {
  const files = filesIn(basename(mkdtempSync(join(directory, "refused-"))))
  let revision = 1
  const cache = open(files, () => revision)
  cache.changed()
  await cache.commit()
  const folder = join(files.dataDir, "missing")
  files.open(kind, z.string(), { path: join(folder, "file"), content: () => "effect" }).changed()
  revision = 2
  cache.changed()
  return { cache, repair: () => mkdirSync(folder) }
}

test("the cluster state is saved only after the files that precede it", async () => {
  const { cache, repair } = await withRefusedFile(STATE_FILES.takenOver)
  await cache.commit()
  const whileRefused = cache.load()?.revision
  repair()
  await cache.commit()
  expect({ whileRefused, afterwards: cache.load()?.revision }).toEqual({ whileRefused: 1, afterwards: 2 })
})

test("a file that does not precede the cluster state does not hold it back", async () => {
  const { cache } = await withRefusedFile(STATE_FILES.docker)
  await cache.commit()
  expect(cache.load()?.revision).toBe(2)
})

test("a restriction deletes the file if the write that is under way fails", async () => {
  const { cache } = await withRefusedFile(STATE_FILES.takenOver)
  void cache.commit()
  await cache.commit({ restricts: true })
  expect(cache.load()).toBeNull()
})

test("commit writes a change that came during another write", async () => {
  let revision = 1
  const writing = Promise.withResolvers<void>()
  const cache = open("", () => {
    writing.resolve()
    return revision
  })
  cache.changed()
  void cache.commit()
  await writing.promise
  revision = 2
  cache.changed()
  await cache.commit()
  expect(cache.load()?.revision).toBe(2)
})

test("a large cluster state is serialised in several turns, and read back whole", async () => {
  let turn = 0
  let isWriting = true
  const turns = new Set<number>()
  const change = (id: string): Change => ({
    type: "alive",
    value: true,
    get id() {
      turns.add(turn)
      return id
    },
  })
  const changes = Array.from({ length: 10_000 }, (_, n) => change(`node${n}`))
  const cache = open("", () => 1, changes)
  cache.changed()
  void cache.commit().then(() => (isWriting = false))
  for (; isWriting; turn++) await nextTurn()
  expect(turns.size).toBeGreaterThan(3)
  expect(cache.load()?.changes).toEqual(changes.map((each) => ({ ...each })))
})

test("commit resolves when the file cannot be written", async () => {
  const cache = open("missing", () => 1)
  cache.changed()
  await cache.commit()
  expect(cache.load()).toBeNull()
})

test.each([
  ["keeps that write", 1],
  ["writes a later change", 2],
])("close during a write %s, and resolves when only the file is left", async (_, last) => {
  const folder = `closed-${last}`
  mkdirSync(join(directory, folder))
  let revision = 1
  const writing = Promise.withResolvers<void>()
  const cache = open(folder, () => {
    writing.resolve()
    return revision
  })
  cache.changed()
  let isWritten = false
  void cache.commit().then(() => (isWritten = true))
  await writing.promise
  revision = last
  if (last > 1) cache.changed()
  await cache.close()
  // Wait until the promise callbacks of the cache's write have run, but not long enough for any further I/O.
  await new Promise((resolve) => process.nextTick(resolve))
  expect(isWritten).toBe(true)
  expect(readdirSync(join(directory, folder))).toEqual(["catalog.json"])
  expect(cache.load()?.revision).toBe(last)
})
