/**
 * Workloads with a restart policy, in the data directory: `<data-dir>/workloads/<local name>.json`. The run
 * directory does not survive a reboot, and these workloads are restored after one.
 */
import { mkdirSync, readdirSync, rmSync } from "node:fs"
import { join } from "node:path"
import * as z from "zod"
import { messageOf, OvlError, tryOr } from "../../base/errors.ts"
import { parseJson } from "../../base/json.ts"
import type { Log } from "../../base/log.ts"
import { foldName } from "../../model/names.ts"
import { localName, type WorkloadName } from "../../model/workload-name.ts"
import { isRestoredAtStart, parseRestartPolicy, type WorkloadEnd } from "../../model/workload-options.ts"
import { readTextIfExists, writeFileAtomic } from "../host/atomic-files.ts"
import { dataDirError } from "../host/identity.ts"
import { recordSchema, type WorkloadRecord } from "./record.ts"

/** In the data directory. */
export const SAVED_WORKLOADS_DIRECTORY = "workloads"
const SAVED_WORKLOADS_MAX = 4_096

const savedSchema = z.object({
  format: z.literal(1),
  /** Null: it was running. */
  end: z.enum(["stopped", "exited"]).nullable(),
  record: recordSchema,
})
export type SavedWorkload = Omit<z.infer<typeof savedSchema>, "format">

export class SavedWorkloads {
  readonly #dir: string
  readonly #log: Log

  constructor(dataDir: string, log: Log) {
    this.#dir = join(dataDir, SAVED_WORKLOADS_DIRECTORY)
    this.#log = log
  }

  /** Does nothing without a restart policy. Errors, only without `end`: `workloads_saved_full`, `disk_full`. */
  save(record: WorkloadRecord, end: WorkloadEnd | null): void {
    if (record.restart === "no") return
    try {
      this.#write(record, end)
    } catch (error) {
      if (end === null) throw error instanceof OvlError ? error : dataDirError(this.#dir, error)
      // The workload that fills the disk must be stoppable. Without its file it does not come back either.
      this.#log.warn("cannot record the end of a workload", { workload: localName(record), why: messageOf(error) })
      if (record.restart !== "always") this.delete(record)
    }
  }

  #write(record: WorkloadRecord, end: WorkloadEnd | null): void {
    mkdirSync(this.#dir, { recursive: true, mode: 0o700 })
    const path = this.#path(record)
    const count = readdirSync(this.#dir).length
    if (count >= SAVED_WORKLOADS_MAX && readTextIfExists(path) === null)
      throw new OvlError(
        "workloads_saved_full",
        `cannot save workload ${record.name}: this node already has ${count} workloads with a restart policy`,
        {
          hint: "`ovl ps` lists them; remove ended ones with `ovl rm`",
        },
      )
    writeFileAtomic(path, `${JSON.stringify({ format: 1, end, record })}\n`, 0o600)
  }

  delete(workload: WorkloadName): void {
    rmSync(this.#path(workload), { force: true })
  }

  /** Unreadable files are left alone and logged. */
  load(): SavedWorkload[] {
    return namesIn(this.#dir).flatMap((file) => {
      const path = join(this.#dir, file)
      const saved = parseJson(savedSchema, readTextIfExists(path))
      if (saved) return { end: saved.end, record: saved.record }
      this.#log.warn("cannot restore a workload: its file is damaged", { path })
      return []
    })
  }

  #path(workload: WorkloadName): string {
    return join(this.#dir, `${foldName(localName(workload))}.json`)
  }
}

function namesIn(dir: string): string[] {
  return tryOr([], () => readdirSync(dir).filter((name) => name.endsWith(".json")))
}

/**
 * The records that change at the start of a node. `known` is the record in the run directory, which is gone after a
 * reboot and after `ovl down`. Workloads to restore have the status `running` and no process yet; the others are listed
 * as `exited`.
 */
export function restorable(
  saved: readonly SavedWorkload[],
  known: (workload: WorkloadName) => WorkloadRecord | undefined,
): WorkloadRecord[] {
  return saved.flatMap(({ record, end }): WorkloadRecord[] => {
    const present = known(record)
    if (present?.status === "running") return []
    const isBack = isRestoredAtStart(parseRestartPolicy(record.restart), end)
    if (isBack) return [{ ...record, ...NOT_STARTED, status: "running", exitCode: null }]
    return present ? [] : [{ ...record, ...NOT_STARTED, status: "exited" }]
  })
}

/** Processes, control groups and the namespace do not survive. */
const NOT_STARTED = {
  process: null,
  supervisor: null,
  cgroups: [],
  restartCount: 0,
  reason: null,
  sysctlFailures: undefined,
  awaited: undefined,
}
