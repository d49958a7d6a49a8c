/**
 * Limits that are small in a simulation, so that it reaches them: a log limit of twenty thousand entries has no effect in ten
 * thousand events. The files that define them are loaded with variables in place of constants (`patches.ts`).
 */
import { readFileSync } from "node:fs"
import { join } from "node:path"
import type { Patch } from "./patches.ts"

export const TUNED = [
  "DELETE_SLICE_KEYS",
  "COMMIT_BATCH_MAX_COMMANDS",
  "RAFT_APPEND_MAX_BYTES",
  "RAFT_INFLIGHT_MAX_MESSAGES",
  "RAFT_INFLIGHT_MAX_BYTES",
  "APPLY_MAX_BYTES",
  "RAFT_UNCOMMITTED_MAX_BYTES",
  "RAFT_READS_MAX",
  "MEMTABLE_MAX_ROWS",
  "MEMTABLE_FLUSH_TICKS",
  "RAFT_LOG_MAX_ENTRIES",
  "RAFT_LOG_KEPT_ENTRIES",
  "RAFT_COMPACT_SLICE_ENTRIES",
  "RAFT_SNAPSHOTS_MAX",
  "RAFT_SNAPSHOT_IDLE_TICKS",
  "WRITE_AHEAD_BYTES",
  "RAFT_SLOW_AFTER_TICKS",
] as const

export type Bounds = Record<(typeof TUNED)[number], number>

/** Files that define the limits. */
const FILES = ["store/limits.ts", "raft/limits.ts"] as const

/** Makes the limits variables. */
export function tuningPatches(): Patch[] {
  return FILES.flatMap(variablesIn)
}

function variablesIn(file: string): Patch[] {
  const text = readFileSync(join(import.meta.dir, "../../src", file), "utf8")
  const names = TUNED.filter((name) => text.includes(`export const ${name} =`))
  const setters = names.map((name) => `  ${name} = values.${name}`).join("\n")
  return names.map((name, at) => ({
    file,
    find: `export const ${name} =`,
    replace: `${at === 0 ? `export function tune(values) {\n${setters}\n}\n` : ""}export let ${name} =`,
  }))
}

/** Returns the function that sets the limits for the next simulation. */
export async function boundsSetter(): Promise<(bounds: Bounds) => void> {
  const modules: object[] = [await import("../../src/store/limits.ts"), await import("../../src/raft/limits.ts")]
  return (bounds) => {
    for (const { tune } of modules as { tune?: (bounds: Bounds) => void }[]) {
      if (tune === undefined) throw new Error("the limits were loaded before they could be made variables")
      tune(bounds)
    }
  }
}
