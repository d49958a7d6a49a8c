/**
 * Workloads with a restart policy, in the data directory: `<data-dir>/workloads/<local name>.json`. The run
 * directory does not survive a reboot, and these workloads are restored after one.
 */
import { existsSync } from "node:fs"
import * as z from "zod"
import { asOvlError, OvlError, tryOr } from "../../base/errors.ts"
import { Job, type JobResult } from "../../base/job.ts"
import { foldName } from "../../model/names.ts"
import { localName, workloadKey, type WorkloadName } from "../../model/workloads/workload-name.ts"
import { isRestoredAtStart, parseRestartPolicy, type WorkloadEnd } from "../../model/workloads/workload-options.ts"
import { STATE_FILES } from "../host/data-files.ts"
import { dataDirError } from "../host/identity.ts"
import type { StateFile, StateFiles } from "../host/state-file.ts"
import { recordSchema, type WorkloadRecord } from "./record.ts"

const SAVED_WORKLOADS_MAX = 4_096
const WRITE_RETRY_MS = 2_000

const savedSchema = z.object({
  format: z.literal(1),
  /** How the workload has ended, or null if it was running. */
  end: z.enum(["stopped", "exited"]).nullable(),
  record: recordSchema,
})
export type SavedWorkload = Omit<z.infer<typeof savedSchema>, "format">

export class SavedWorkloads {
  /** The contents of the files that `readAhead` has read, and that have not been written or removed since. */
  readonly #readAhead = new Map<string, SavedWorkload | null>()
  /** The writes that wait for a retry, by the file's name. */
  readonly #failedWrites = new Map<string, SavedWorkload & { error: OvlError; affectsBoot: boolean }>()
  readonly #retrying: Job

  constructor(private readonly stateFiles: StateFiles) {
    this.#retrying = new Job(async () => this.#repeatWrites(), {
      retry: { clock: stateFiles.clock, ms: WRITE_RETRY_MS },
    })
  }

  /**
   * Saves a workload that has a restart policy, and ignores any other. It throws only if `end` is null:
   * `workloads_saved_full`, `disk_full`.
   */
  save(record: WorkloadRecord, end: WorkloadEnd | null): void {
    if (record.restart === "no") return
    if (end === null) this.#write(record, end)
    else this.saveOrRetry(record, end)
  }

  /**
   * Saves a workload like `save`, but repeats a failed write until it succeeds, instead of throwing. The workload that
   * fills the disk must be stoppable.
   */
  saveOrRetry(record: WorkloadRecord, end: WorkloadEnd | null): void {
    if (record.restart === "no") return
    // A write whose last flush fails leaves the new content in the file, although a power cut would undo it.
    const former = this.#file(fileNameOf(record)).load()
    try {
      this.#write(record, end)
    } catch (thrown) {
      const error = asOvlError(thrown)
      this.stateFiles.log.warn("cannot save a workload, will retry", {
        workload: localName(record),
        why: error.message,
      })
      const policy = parseRestartPolicy(record.restart)
      const mustReturn = isRestoredAtStart(policy, end)
      const affectsBoot = !former || isRestoredAtStart(policy, former.end) !== mustReturn
      // Without its file, a workload that must stay down does not come back either.
      if (former && affectsBoot && !mustReturn) this.delete(record)
      this.#failedWrites.set(fileNameOf(record), { record, end, error, affectsBoot })
      this.#retrying.request()
    }
  }

  /** True if the workload's file says that it runs, or will say so after a retry. */
  hasAsRunning(workload: WorkloadName): boolean {
    const name = fileNameOf(workload)
    return (this.#failedWrites.get(name) ?? this.#file(name).load())?.end === null
  }

  /** Returns the error of a failed write if a boot would lose the workload, or not start it. */
  whyUnsaved(workload: WorkloadName): OvlError | null {
    const failed = this.#failedWrites.get(fileNameOf(workload))
    return failed?.affectsBoot ? failed.error : null
  }

  #repeatWrites(): JobResult {
    for (const { record, end } of this.#failedWrites.values()) tryOr(null, () => this.#write(record, end))
    return this.#failedWrites.size > 0 ? "again" : "done"
  }

  close(): void {
    this.#retrying.close()
    this.#repeatWrites()
  }

  /** Saves a changed description. The file of an exited workload keeps how it has ended. */
  update(record: WorkloadRecord): void {
    if (record.restart === "no") return
    // Loading the file first keeps a damaged one from being overwritten unreported.
    const saved = this.#file(fileNameOf(record)).load()
    if (record.status === "running") this.save(record, record.stopRequested ? "stopped" : null)
    else if (saved) this.save(record, saved.end)
  }

  #write(record: WorkloadRecord, end: WorkloadEnd | null): void {
    const file = this.#file(fileNameOf(record))
    const count = existsSync(file.path) ? 0 : this.stateFiles.list(STATE_FILES.workloads).length
    if (count >= SAVED_WORKLOADS_MAX)
      throw new OvlError(
        "workloads_saved_full",
        `cannot save workload ${record.name}: this node already has ${count} workloads with a restart policy`,
        {
          hint: "`ovl ps` lists them; remove exited ones with `ovl rm`",
        },
      )
    this.#readAhead.delete(fileNameOf(record))
    try {
      file.save({ format: 1, end, record })
    } catch (error) {
      throw dataDirError(this.stateFiles.pathOf(STATE_FILES.workloads), error)
    }
    this.#failedWrites.delete(fileNameOf(record))
  }

  delete(workload: WorkloadName): void {
    this.#failedWrites.delete(fileNameOf(workload))
    this.#readAhead.delete(fileNameOf(workload))
    this.#file(fileNameOf(workload)).remove()
  }

  fileNames(): string[] {
    return this.stateFiles.list(STATE_FILES.workloads).filter((name) => name.endsWith(".json"))
  }

  /** Reads one file for the next `load`, so that a caller can spread the reading of many files over several turns. */
  readAhead(fileName: string): void {
    this.#readAhead.set(fileName, this.#file(fileName).load())
  }

  /** Reads all saved workloads, except those whose file is damaged. */
  load(): SavedWorkload[] {
    const saved = this.fileNames().flatMap((name) => this.#readAhead.get(name) ?? this.#file(name).load() ?? [])
    this.#readAhead.clear()
    return saved.map(({ end, record }) => ({ end, record }))
  }

  /** Returns the workload's saved record, or undefined if its file is missing or damaged. */
  find(workload: WorkloadName): WorkloadRecord | undefined {
    return this.#file(fileNameOf(workload)).load()?.record
  }

  #file(name: string): StateFile<z.infer<typeof savedSchema>> {
    const path = this.stateFiles.pathOf(STATE_FILES.workloads, name)
    return this.stateFiles.open(STATE_FILES.workloads, savedSchema, { path })
  }
}

function fileNameOf(workload: WorkloadName): string {
  return `${foldName(localName(workload))}.json`
}

/**
 * Returns the records of the run directory that a boot would lose or not start, because their file is missing, damaged
 * or describes an earlier run that has ended. A full disk leaves such records.
 */
export function unsaved(records: readonly WorkloadRecord[], saved: readonly SavedWorkload[]): WorkloadRecord[] {
  const files = new Map(saved.map((file) => [workloadKey(file.record), file]))
  return records.filter((record) => {
    if (record.restart === "no") return false
    const file = files.get(workloadKey(record))
    if (!file) return true
    // A stop writes the file before the record, so the file is right if both have the same supervisor.
    const hasStartedSince = endOf(record) === null && record.supervisor?.pid !== file.record.supervisor?.pid
    return hasStartedSince && !isRestoredAtStart(parseRestartPolicy(record.restart), file.end)
  })
}

/** Returns how the workload has ended, or null if it runs and was not asked to stop. */
export function endOf({ status, stopRequested }: WorkloadRecord): WorkloadEnd | null {
  if (stopRequested) return "stopped"
  return status === "running" ? null : "exited"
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
    return present ? [] : [{ ...record, ...NOT_STARTED, status: "exited", stopRequested: record.stopRequested }]
  })
}

/**
 * The fields of a record whose command has not started yet. Processes, control groups and the namespace of an earlier
 * run are gone.
 */
export const NOT_STARTED = {
  process: null,
  supervisor: null,
  cgroups: [],
  paused: undefined,
  stopRequested: undefined,
  restartCount: 0,
  reason: null,
  sysctlFailures: undefined,
  awaited: undefined,
}
