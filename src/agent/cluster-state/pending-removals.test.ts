import { afterEach, beforeEach, expect, test } from "bun:test"
import { mkdtempSync, readFileSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { OvlError } from "../../base/errors.ts"
import { silentLog } from "../../base/log.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import { StateFiles } from "../host/state-file.ts"
import { PendingRemovals, type PendingRemovalsOptions } from "./pending-removals.ts"

let dir: string
let clock: ManualClock
let calls: string[][]
let reachable: boolean
let options: PendingRemovalsOptions
let removals: PendingRemovals
beforeEach(() => {
  dir = mkdtempSync(join(tmpdir(), "ovl-removals-"))
  clock = new ManualClock()
  calls = []
  reachable = true
  const removeEndpoints = async (ids: string[]) => {
    if (!reachable) throw new OvlError("no_server", "no server")
    calls.push(ids)
    return { revision: calls.length }
  }
  const cluster = { removeEndpoints }
  const stateFiles = new StateFiles(dir, clock, silentLog)
  options = { stateFiles, clusterId: "c", cluster, clock, log: silentLog, cache: null }
  removals = new PendingRemovals(options)
})
afterEach(() => {
  removals.close()
  rmSync(dir, { recursive: true })
})

const pass = async (ms: number) => {
  clock.advance(ms)
  for (let turn = 0; turn < 10; turn++) await Promise.resolve()
}

test("an endpoint of unknown outcome is removed at once, and again when no server can create it any more", async () => {
  reachable = false
  removals.add(["a"], 3_000)
  await pass(1_000)
  expect(calls).toEqual([])
  reachable = true
  await pass(1_000)
  expect(calls).toEqual([["a"]])
  removals.clusterStateReached(1)
  expect(removals.has("a")).toBe(true)
  await pass(1_000)
  expect(calls.length).toBe(2)
  removals.clusterStateReached(2)
  expect(removals.has("a")).toBe(false)
  await pass(5_000)
  expect(calls.length).toBe(2)
})

/** Gives `removals` a cache whose writes the test ends. */
function useCache() {
  const cache = { listeners: [] as (() => void)[], forcedWrites: 0 }
  const changed = (onSaved: () => void) => void cache.listeners.push(onSaved)
  const commit = async () => void cache.forcedWrites++
  removals = new PendingRemovals({ ...options, cache: { changed, commit } })
  return cache
}
const idsOnDisk = (): string[] => JSON.parse(readFileSync(join(dir, "withdrawn.json"), "utf8")).ids

test("a removal that is queued while the daemon stops is saved", () => {
  removals.close()
  removals.add(["a"], 0, { needsDisk: false })
  expect(idsOnDisk()).toEqual(["a"])
})

test("a removal stays on disk until the saved cluster state has it, without forcing that write", async () => {
  const cache = useCache()
  await removals.keepUntilSaved(["a"])
  const before = idsOnDisk()
  for (const listener of cache.listeners) listener()
  removals.close()
  expect({ before, after: idsOnDisk(), forced: cache.forcedWrites }).toEqual({ before: ["a"], after: [], forced: 0 })
})

test("a removal that was reported late also stays on disk until the saved cluster state has it", async () => {
  useCache()
  removals.add(["a"])
  await removals.send()
  removals.clusterStateReached(1)
  removals.close()
  expect({ isPending: removals.has("a"), onDisk: idsOnDisk() }).toEqual({ isPending: false, onDisk: ["a"] })
})

test("the cluster state is saved or deleted if a removal cannot be written", async () => {
  options.stateFiles = new StateFiles(join(dir, "missing"), clock, silentLog)
  const cache = useCache()
  await removals.keepUntilSaved(["a"])
  expect(cache.forcedWrites).toBe(1)
})

test("the cluster state is saved only for a namespace whose former endpoint it may still have", async () => {
  const cache = useCache()
  const writesFor = async (netns: string) => {
    const before = cache.forcedWrites
    await removals.forgetPredecessors(netns)
    return cache.forcedWrites - before
  }
  removals.namespacesEnded([{ id: "first", netns: "/run/netns/job" }])
  removals.namespacesEnded([{ id: "second", netns: "/run/netns/job" }])
  const ofOtherPath = await writesFor("/run/netns/other")
  cache.listeners[0]!()
  const afterOlderWrite = await writesFor("/run/netns/job")
  cache.listeners[1]!()
  const afterLastWrite = await writesFor("/run/netns/job")
  expect({ ofOtherPath, afterOlderWrite, afterLastWrite }).toEqual({
    ofOtherPath: 0,
    afterOlderWrite: 1,
    afterLastWrite: 0,
  })
})
