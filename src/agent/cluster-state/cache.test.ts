import { afterAll, expect, test } from "bun:test"
import { mkdirSync, mkdtempSync, readdirSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import type { Change } from "../../model/cluster-state.ts"
import { StateFiles } from "../host/state-file.ts"
import { ClusterStateCache } from "./cache.ts"
import { nextTurn } from "../../../test/support/wait.ts"

const directory = mkdtempSync(join(tmpdir(), "ovl-catalog-"))
afterAll(() => rmSync(directory, { recursive: true }))

/** A cache whose timers never fire. */
function open(folder: string, revision: () => number, changes: Change[] = []): ClusterStateCache {
  const clock = { now: () => 0, monotonic: () => 0, after: () => () => {} }
  const log = { debug() {}, info() {}, warn() {}, error() {} }
  const options = {
    stateFiles: new StateFiles(join(directory, folder), clock, log),
    clusterId: "c",
    nodeId: "n",
    clock,
    log,
  }
  return new ClusterStateCache(options, () => ({ revision: revision(), epoch: 0, networks: null, changes }))
}

test("flush writes a change that came during another write", async () => {
  let revision = 1
  const writing = Promise.withResolvers<void>()
  const cache = open("", () => {
    writing.resolve()
    return revision
  })
  cache.changed()
  void cache.flush()
  await writing.promise
  revision = 2
  cache.changed()
  await cache.flush()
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
  void cache.flush().then(() => (isWriting = false))
  for (; isWriting; turn++) await nextTurn()
  expect(turns.size).toBeGreaterThan(3)
  expect(cache.load()?.changes).toEqual(changes.map((each) => ({ ...each })))
})

test("flush resolves when the file cannot be written", async () => {
  const cache = open("missing", () => 1)
  cache.changed()
  await cache.flush()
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
  void cache.flush().then(() => (isWritten = true))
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
