/**
 * Random sequences of commands on the real stores and on the simple model have the same results, also after reopening.
 */
import { test } from "bun:test"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import * as fc from "fast-check"
import { silentLog } from "../../src/base/log.ts"
import { openStandaloneStore } from "../../src/store/open.ts"
import { openMemoryStore } from "../../src/store/open-memory.ts"
import type { ManualClock } from "../../src/base/manual-clock.ts"
import { steps } from "./store-model.ts"
import { exactLastChanges, play, safeLastChanges } from "./store-play.ts"

async function onDisk<T>(use: (dir: string) => Promise<T>): Promise<T> {
  const dir = mkdtempSync(join(tmpdir(), "ovl-store-"))
  try {
    return await use(dir)
  } finally {
    rmSync(dir, { recursive: true })
  }
}

test("in memory, behaves like the model", async () => {
  const opened = { open: async (clock: ManualClock) => openMemoryStore({ clock }), reopens: false }
  await fc.assert(
    fc.property(steps, (sequence) => play(sequence, opened, exactLastChanges)),
    { numRuns: 60 },
  )
})

test("on disk, behaves like the model, also when it is reopened", async () => {
  const property = fc.property(steps, (sequence) =>
    onDisk((dir) => {
      const open = (clock: ManualClock) => openStandaloneStore({ dir, clock, log: silentLog })
      return play(sequence, { open, reopens: true }, exactLastChanges)
    }),
  )
  await fc.assert(property, { numRuns: 25 })
})

test("with few tombstones, last changes are never too low and never go back", async () => {
  const opened = { open: async (clock: ManualClock) => openMemoryStore({ clock, tombstonesMax: 3 }), reopens: false }
  const property = fc.property(steps, (sequence) => play(sequence, opened, safeLastChanges()))
  await fc.assert(property, { numRuns: 60 })
})
