/** Random transactions of Consul's verbs, and random sessions, on the real stores and on the simple model. */
import { test } from "bun:test"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import * as fc from "fast-check"
import { silentLog } from "../../src/base/log.ts"
import { openStandaloneStore } from "../../src/store/open.ts"
import { openMemoryStore } from "../../src/store/open-memory.ts"
import { verbSteps } from "./store-verbs-model.ts"
import { type Open, Play } from "./store-verbs-play.ts"

test("in memory, behaves like the model", async () => {
  const open: Open = async (clock) => openMemoryStore({ clock })
  const property = fc.property(verbSteps, (sequence) => new Play(open, false).run(sequence))
  await fc.assert(property, { numRuns: 150 })
})

test("on disk, behaves like the model, also when it is reopened", async () => {
  const property = fc.property(verbSteps, async (sequence) => {
    const dir = mkdtempSync(join(tmpdir(), "ovl-store-"))
    try {
      await new Play((clock) => openStandaloneStore({ dir, clock, log: silentLog }), true).run(sequence)
    } finally {
      rmSync(dir, { recursive: true })
    }
  })
  await fc.assert(property, { numRuns: 40 })
})
