/** The workloads of this node: their records in memory, in the run directory and in the data directory, and their states. */
import { existsSync } from "node:fs"
import { messageOf } from "../../base/errors.ts"
import type { EventType } from "../../base/event-types.ts"
import { tenantOf } from "../../model/tenants/tenant.ts"
import { localName, workloadKey, type WorkloadName } from "../../model/workloads/workload-name.ts"
import { STATE_FILES } from "../host/data-files.ts"
import { loadRecords } from "./load-records.ts"
import { completeDescription } from "./network-references.ts"
import { deleteRecord, saveRecord, WorkloadPaths, type WorkloadRecord } from "./record.ts"
import { endOf, restorable, SavedWorkloads, unsaved } from "./saved-workloads.ts"
import type { WorkloadOptions } from "./workload-options.ts"
import { type Phase, WorkloadState } from "./workload-state.ts"

export class WorkloadTable {
  readonly saved: SavedWorkloads
  readonly #records = new Map<string, WorkloadRecord>()
  /**
   * The lifecycle state of each workload. A record that was replaced or removed keeps its last state, for calls that
   * are still waiting.
   */
  readonly #states = new WeakMap<WorkloadRecord, WorkloadState>()

  constructor(private readonly options: WorkloadOptions) {
    this.saved = new SavedWorkloads(options.stateFiles)
    for (const record of loadRecords(options.runDir, options.stateFiles, options.intactRecords)) this.add(record)
  }

  /** Adds a workload's record to the table in memory, replacing any record of the same name and tenant. */
  add(record: WorkloadRecord, phase?: Phase): void {
    this.#records.set(workloadKey(record), record)
    this.#states.set(record, new WorkloadState(record, phase))
  }

  get(workload: WorkloadName): WorkloadRecord | undefined {
    return this.#records.get(workloadKey(workload))
  }

  all(): WorkloadRecord[] {
    return [...this.#records.values()]
  }

  running(): WorkloadRecord[] {
    return this.all().filter(({ status }) => status === "running")
  }

  stateOf(record: WorkloadRecord): WorkloadState {
    return this.#states.get(record)!
  }

  /**
   * Saves the workload's record in the run directory and, with a restart policy, in the data directory, unless the
   * workload has been removed or started again since.
   */
  save(record: WorkloadRecord): void {
    if (this.get(record) !== record) return
    saveRecord(this.options.runDir, record)
    this.saved.update(record)
  }

  /** Saves the records again that were deleted from the run directory. Returns their paths. */
  restoreRecords(): string[] {
    const { runDir } = this.options
    const pathOf = (record: WorkloadRecord) => new WorkloadPaths(runDir, record).record
    const deleted = this.all().filter((record) => !existsSync(pathOf(record)))
    for (const record of deleted) saveRecord(runDir, record)
    return deleted.map(pathOf)
  }

  /** Removes the workload and its files, unless its name belongs to a newer record by now. */
  forget(record: WorkloadRecord): void {
    if (this.get(record) !== record) return
    this.saved.delete(record)
    deleteRecord(this.options.runDir, record)
    // The record goes last, so that a removal that has failed can be repeated.
    this.#records.delete(workloadKey(record))
  }

  /**
   * Reads the workloads of the data directory, and completes the descriptions of an older version. Returns the records
   * that it has added to the table.
   */
  loadSaved(): WorkloadRecord[] {
    const { clusterState, restoredEndpoints, stateFiles, runDir } = this.options
    const keyFile = stateFiles.pathOf(STATE_FILES.tunnelKeys)
    const hadTunnel = existsSync(keyFile) || stateFiles.damaged.has(keyFile)
    const complete = (record: WorkloadRecord) =>
      completeDescription(record, restoredEndpoints.of(record), clusterState, { hadTunnel, present: this.get(record) })
    const saved = this.saved.load()
    for (const { record, end } of saved)
      this.attempt("save", record, () => complete(record) && this.saved.save(record, end))
    for (const record of this.all()) this.attempt("save", record, () => complete(record) && saveRecord(runDir, record))
    for (const record of unsaved(this.all(), saved))
      this.attempt("save", record, () => this.saved.saveOrRetry(record, endOf(record)))
    const restored = restorable(saved, (each) => this.get(each))
    for (const record of restored) this.add(record)
    return restored
  }

  /** Runs a step for which no caller waits, and logs its failure. */
  attempt(verb: "save" | "restore the namespace of", record: WorkloadRecord, step: () => unknown): void {
    try {
      step()
    } catch (error) {
      this.options.log.warn(`cannot ${verb} a workload`, { workload: localName(record), why: messageOf(error) })
    }
  }

  emit(type: Extract<EventType, `workload_${string}`>, { name, tenant }: WorkloadRecord, what: string): void {
    this.options.events.emit(type, `workload ${name} ${what}`, { workload: name }, tenantOf({ tenant }))
  }
}
