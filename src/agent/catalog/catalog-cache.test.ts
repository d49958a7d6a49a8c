import { afterAll, expect, test } from "bun:test"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { CatalogCache } from "./catalog-cache.ts"

const directory = mkdtempSync(join(tmpdir(), "ovl-catalog-"))
afterAll(() => rmSync(directory, { recursive: true }))

/** A cache whose timers never fire. */
function open(file: string, revision: () => number): CatalogCache {
  const clock = { now: () => 0, monotonic: () => 0, after: () => () => {} }
  const log = { debug() {}, info() {}, warn() {}, error() {} }
  const options = { path: join(directory, file), clusterId: "c", nodeId: "n", clock, log }
  return new CatalogCache(options, () => ({ revision: revision(), epoch: 0, networks: null, changes: [] }))
}

test("flush writes a change that came during another write", async () => {
  let revision = 1
  const writing = Promise.withResolvers<void>()
  const cache = open("catalog.json", () => {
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

test("flush resolves when the file cannot be written", async () => {
  const cache = open("missing/catalog.json", () => 1)
  cache.changed()
  await cache.flush()
  expect(cache.load()).toBeNull()
})
