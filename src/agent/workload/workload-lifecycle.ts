/** Starts, restores, restarts, pauses and stops workloads. `WorkloadState` says which of these a workload accepts. */
import { asOvlError, type OvlError } from "../../base/errors.ts"
import { processesIn } from "../../linux/namespaces.ts"
import { localName } from "../../model/workloads/workload-name.ts"
import { turnForSlice } from "../dataplane/jobs.ts"
import { createCgroups, removeCgroups } from "./cgroup.ts"
import { isAlive, killAll, lastProcess, refreshCommand, unpause } from "./command-processes.ts"
import type { EtcFiles } from "./etc-files.ts"
import { EtcMountKeeper } from "./etc-mount-keeper.ts"
import { followNetworks } from "./network-references.ts"
import { workloadsDir } from "../host/run-dir.ts"
import { makeRoom } from "./log-budget.ts"
import { deleteCommandFiles, readExit, saveRecord, type WorkloadRecord } from "./record.ts"
import { FILES_PER_SLICE } from "./load-records.ts"
import { NOT_STARTED } from "./saved-workloads.ts"
import { SpareSupervisor } from "./spare-supervisor.ts"
import { startSupervisor } from "./start-supervisor.ts"
import { killLeftovers, WorkloadExits } from "./workload-exits.ts"
import { WorkloadNamespaces } from "./workload-namespace.ts"
import { WorkloadNetworks } from "./workload-networks.ts"
import type { WorkloadOptions } from "./workload-options.ts"
import type { WorkloadTable } from "./workload-table.ts"
import { enterSpec } from "./workload-view.ts"
import type { Problem } from "../../model/problem.ts"

/** Pause before the command of a killed supervisor is started again. */
const SUPERVISOR_RETRY_MS = 2_000
/** Pause before a workload that could not be restored is tried again; doubled after each failure. */
const RESTORE_RETRY_MIN_MS = 500
const RESTORE_RETRY_MAX_MS = 60_000
/** After the daemon's start, one turn of the event loop creates this many namespaces, which take about 3 ms each. */
export const NAMESPACES_PER_SLICE = 16
/** After the daemon's start, one turn of the event loop resumes this many workloads. */
export const RESUMED_PER_SLICE = 64

/** The command that brings a workload up, or `restore` for its restart policy. */
type StartCause = "run" | "start" | "restart" | "restore"

interface Restarted {
  next: WorkloadRecord
  warnings: Problem[]
}

export class WorkloadLifecycle {
  readonly networks: WorkloadNetworks
  readonly namespaces: WorkloadNamespaces
  readonly exits: WorkloadExits
  /** True while `restoreNamespaces` has slices left. It stays true if `close` has ended that work early. */
  isCreatingNamespaces = false
  readonly #etcMounts: EtcMountKeeper
  readonly #spare: SpareSupervisor
  readonly #cancels = new Set<() => void>()
  #holdReason: string | null = null
  #isClosed = false

  constructor(
    private readonly options: WorkloadOptions,
    private readonly table: WorkloadTable,
    private readonly etcFiles: EtcFiles,
  ) {
    this.namespaces = new WorkloadNamespaces(options)
    this.networks = new WorkloadNetworks(options, table, etcFiles)
    this.exits = new WorkloadExits(options, table, this.namespaces, (record) => this.#replaceSupervisor(record))
    this.#etcMounts = new EtcMountKeeper({ ...options, table, etcFiles })
    this.#spare = new SpareSupervisor(options)
    options.kernel.beforeInterface = (netns, ifname) =>
      queueMicrotask(() => {
        const record = table.running().find((each) => each.sysctls && each.netns === netns)
        if (record) table.attempt("save", record, () => this.namespaces.setSysctlsOf(record, ifname))
      })
  }

  close(): Promise<void> {
    this.#isClosed = true
    for (const part of [this.#etcMounts, this.networks, this.namespaces, this.exits, this.table.saved]) part.close()
    for (const cancel of this.#cancels) cancel()
    return this.#spare.close()
  }

  /**
   * Retries the waiting workloads at once, and gives all workloads the endpoints that they lack. Call when networks
   * were created, changed or removed.
   */
  networksChanged(): void {
    // A repair saves the workload's record, after which the next daemon would not create its missing namespace.
    // `resume` calls this method again.
    if (this.isCreatingNamespaces) return
    for (const record of this.table.all()) {
      this.table.stateOf(record).wake()
      void this.networks.repair(record)
    }
  }

  /** Registers and starts a new workload. A failed call leaves nothing behind. */
  create(record: WorkloadRecord): Promise<void> {
    return this.#start(record, "run", async () => {
      this.table.stateOf(record).on("exit")
      this.namespaces.delete(record)
      removeCgroups(record.cgroups)
      this.table.forget(record)
      // A connect may have added an endpoint meanwhile.
      await this.options.endpoints.withdrawWorkload(record)
    })
  }

  /**
   * Ends the command if it runs, and starts it again in a new namespace. A running workload keeps its endpoints, so it
   * needs no server. After a failed start the workload has exited. Resolves with the new record and the warnings of the
   * stop, or with null if the workload was removed meanwhile. Call it once at a time for a workload, after
   * `whenStarted`.
   */
  async restart(record: WorkloadRecord, graceMs?: number): Promise<Restarted | null> {
    this.table.stateOf(record).on("restart")
    return this.#outOfServices(record, () => this.#restart(record, graceMs))
  }

  /** Takes the workload out of its services, and keeps it out while `change` runs. */
  async #outOfServices<T>(record: WorkloadRecord, change: () => Promise<T>): Promise<T> {
    const { leaveServices, restoredEndpoints } = this.options
    const rejoin = await leaveServices(restoredEndpoints.of(record))
    return change().finally(rejoin)
  }

  async #restart(record: WorkloadRecord, graceMs?: number): Promise<Restarted | null> {
    const { runDir, restoredEndpoints, clusterState } = this.options
    const state = this.table.stateOf(record)
    let warnings: Problem[] = []
    try {
      await state.after("restore")
      if (!state.is("exited")) {
        warnings = await this.#stopCommand(record, graceMs)
        await killLeftovers(record)
      }
    } catch (error) {
      state.on("restartFailed")
      throw error
    }
    // The end of the command, or a stop, may have begun to withdraw the endpoints.
    while (state.is("ending")) await state.after("end")
    if (this.table.get(record) !== record) return null
    // Whatever still waits for the former command finds its record exited.
    const keepsEndpoints = state.on("exit")
    if (keepsEndpoints) {
      followNetworks(record, restoredEndpoints.of(record), clusterState)
      this.exits.emitExit(record, readExit(runDir, record))
    }
    const next: WorkloadRecord = { ...structuredClone(record), ...NOT_STARTED, status: "running", exitCode: null }
    next.cgroups = record.cgroups
    await this.#start(next, keepsEndpoints ? "restart" : "start", async (error) => {
      next.stopRequested = true
      await this.exits
        .end(next, "end", { exitCode: null, reason: error.message })
        .catch(() => this.exits.afterExit(next))
    })
    return { next, warnings }
  }

  #start(record: WorkloadRecord, cause: StartCause, undo: (error: OvlError) => Promise<void>): Promise<void> {
    makeRoom(workloadsDir(this.options.runDir))
    this.table.add(record, "starting")
    const start = async () => {
      // A supervisor that does not wait yet starts during the attach.
      if (isSupervised(record)) this.#spare.prepare()
      try {
        if (cause === "run" || cause === "start") await this.networks.withdrawLeftovers(record)
        if (cause === "run") await this.options.endpoints.allocator.records.forgetPredecessors(record.netns)
        // Save the records first: after a crash they name the namespace to remove or to restore.
        this.#saveStarting(record, cause)
        if (cause !== "run") deleteCommandFiles(this.options.runDir, record)
        await this.#bringUp(record, cause)
      } catch (error) {
        await undo(asOvlError(error))
        throw error
      }
      this.namespaces.prepareNext()
      if (isSupervised(record)) this.#spare.prepareNext()
      this.table.emit("workload_started", record, cause === "run" ? "started" : "started again")
    }
    return this.table.stateOf(record).run("start", start())
  }

  /** A full disk refuses the start, unless the workload was running until this request stopped it. */
  #saveStarting(record: WorkloadRecord, cause: StartCause): void {
    const wasRunning = cause === "restart" || (cause === "start" && this.table.saved.hasAsRunning(record))
    if (wasRunning) {
      saveRecord(this.options.runDir, record)
      this.table.saved.saveOrRetry(record, null)
    } else this.table.save(record)
  }

  /** Resolves when no start is in progress, and the record has the present process. Never rejects. */
  async whenStarted(record: WorkloadRecord): Promise<void> {
    await this.table.stateOf(record).after("namespace", "start", "limits")
    refreshCommand(this.options.runDir, record)
  }

  /** True if the workload has exited, or its command has ended and its resources are about to be released. */
  hasEnded(record: WorkloadRecord): boolean {
    return this.table.stateOf(record).is("ending", "exited") || (lastProcess(record) !== null && !isAlive(record))
  }

  /**
   * Waits for a start in progress, whose endpoints and process would otherwise outlive the workload.
   * Unless `crash` is set, the workload first leaves its services and gets its stop signal. Resolves with warnings.
   */
  async stop(record: WorkloadRecord, options: { graceMs?: number; crash?: boolean }): Promise<Problem[]> {
    await this.whenStarted(record)
    if (record.status === "exited") return []
    this.#requestStop(record)
    this.table.stateOf(record).on("stop")
    if (!options.crash) return this.#outOfServices(record, () => this.#stopAndEnd(record, options.graceMs))
    this.exits.processes.crash(record)
    return this.#stopAndEnd(record, options.graceMs)
  }

  /** Ends the command as a restart does. The workload keeps its endpoints, and its restart policy applies at the boot. */
  async stopUntilBoot(record: WorkloadRecord): Promise<void> {
    const { leaveServices, restoredEndpoints } = this.options
    await this.whenStarted(record)
    if (!this.table.stateOf(record).on("restart")) return
    await leaveServices(restoredEndpoints.of(record))
    await this.#stopCommand(record, undefined)
  }

  async #stopAndEnd(record: WorkloadRecord, graceMs?: number): Promise<Problem[]> {
    const warnings = await this.#stopCommand(record, graceMs)
    await this.exits.end(record, "end", readExit(this.options.runDir, record))
    return warnings
  }

  async #stopCommand(record: WorkloadRecord, graceMs: number | undefined): Promise<Problem[]> {
    const warnings = await this.exits.processes.stop(record, graceMs)
    for (const { message: why } of warnings)
      this.options.log.warn("workload killed after its stop timeout", { workload: localName(record), why })
    return warnings
  }

  /** Sends the stop signal and does not wait. When the command ends, the workload has stopped. */
  terminate(record: WorkloadRecord): void {
    this.#requestStop(record)
    this.exits.processes.terminate(record)
    saveRecord(this.options.runDir, record)
  }

  #requestStop(record: WorkloadRecord): void {
    record.stopRequested = true
    // Save first, so that the workload is not restored after a power cut.
    this.table.saved.save(record, "stopped")
  }

  async pause(record: WorkloadRecord): Promise<void> {
    // Save first: after a crash, the next daemon must know that there is something to continue.
    saveRecord(this.options.runDir, { ...record, paused: true })
    record.paused = true
    await this.exits.processes.pause(record)
    this.table.emit("workload_paused", record, "paused")
    await this.options.pauseChanged(this.options.restoredEndpoints.of(record))
  }

  async unpause(record: WorkloadRecord): Promise<void> {
    unpause(record)
    saveRecord(this.options.runDir, record)
    this.table.emit("workload_resumed", record, "unpaused")
    await this.options.pauseChanged(this.options.restoredEndpoints.of(record))
  }

  /**
   * Call after the daemon's start, before endpoints without a namespace are withdrawn: recreates the namespaces of the
   * workloads to restore, so that their endpoints are kept. `resume` then starts their commands. Many namespaces are
   * created in slices, and requests about their workloads wait until all exist. `close` ends the work early.
   */
  async restoreNamespaces(): Promise<void> {
    const { saved } = this.table
    this.options.endpoints.restoreNamespaceNames()
    for (const [at, name] of saved.fileNames().entries()) {
      if (at > 0 && at % FILES_PER_SLICE === 0) await turnForSlice()
      if (this.#isClosed) return
      saved.readAhead(name)
    }
    const records = this.table.loadSaved()
    const restoration = this.#createNamespaces(records)
    for (const record of records) void this.table.stateOf(record).run("namespace", restoration)
    return restoration
  }

  async #createNamespaces(records: readonly WorkloadRecord[]): Promise<void> {
    // The kernel reuses the identities of namespaces, so a reconcile between two slices could take a new namespace for
    // the former one, and repair all its interfaces.
    const release = this.options.restoredEndpoints.hold(records.filter((record) => !this.namespaces.has(record)))
    let hasNewNamespace = false
    this.isCreatingNamespaces = true
    for (const [at, record] of records.entries()) {
      if (records.length > NAMESPACES_PER_SLICE && at % NAMESPACES_PER_SLICE === 0) await turnForSlice()
      // A daemon that stops keeps the hold, so that it withdraws no endpoint of the remaining workloads.
      if (this.#isClosed) return
      this.table.attempt("restore the namespace of", record, () => {
        saveRecord(this.options.runDir, record)
        if (record.status === "running" && this.namespaces.ensure(record)) hasNewNamespace = true
      })
    }
    this.isCreatingNamespaces = false
    release()
    this.restoreEndpoints(hasNewNamespace)
  }

  /** Until the returned function is called, workloads that come back wait with this reason. */
  holdRestores(reason: string): () => void {
    this.#holdReason = reason
    return () => {
      this.#holdReason = null
    }
  }

  /**
   * Ties the running workloads' endpoints to their present namespaces. Call when the cluster state may have further
   * endpoints of restored workloads.
   */
  restoreEndpoints(hasNewNamespace = false): void {
    this.options.restoredEndpoints.rebind(this.table.running(), hasNewNamespace)
  }

  /** Writes and mounts the files for /etc again that were deleted from the run directory. Returns their paths. */
  restoreEtcFiles(): string[] {
    const restored = this.table.running().flatMap((record) => this.etcFiles.restore(record))
    if (restored.length > 0) this.#etcMounts.sourcesReplaced()
    return restored
  }

  /** Call after the daemon's start: starts restored workloads, and ends those whose command or namespace has ended. */
  async resume(): Promise<void> {
    this.#etcMounts.start()
    const records = this.table.all()
    for (const [at, record] of records.entries()) {
      if (records.length > RESUMED_PER_SLICE && at % RESUMED_PER_SLICE === 0) await turnForSlice()
      if (this.#isClosed) return
      const state = this.table.stateOf(record)
      // The API may have accepted a `run` or a `stop` already.
      if (!state.is("found")) continue
      // The daemon ended after creating the workload and before starting its command.
      const neverStarted = lastProcess(record) === null && record.command.length > 0
      if (record.restart !== "no" && record.supervisor === null) void this.#restore(record, RESTORE_RETRY_MIN_MS)
      else if (neverStarted || !this.namespaces.has(record) || this.hasEnded(record)) await this.exits.afterExit(record)
      else if (state.on("adopt")) this.#follow(record)
    }
    void this.options.synced.then(() => this.networksChanged())
    // The cluster state of a server that has just started may lack endpoints, or have some that are gone.
    if (this.table.all().length > 0) void this.#repairWhenCurrent()
  }

  async #repairWhenCurrent(): Promise<void> {
    if (!(await this.networks.catchUp())) return
    this.restoreEndpoints()
    this.networksChanged()
    // An earlier daemon may have restored a workload without recording its new namespace.
    for (const record of this.table.running()) void this.options.restoredEndpoints.record(record)
  }

  /** Creates whatever the description names and the host lacks: at the first start, and whenever the workload comes back. */
  async #bringUp(record: WorkloadRecord, cause: StartCause): Promise<void> {
    const { runDir, restoredEndpoints, saveClusterState } = this.options
    const state = this.table.stateOf(record)
    const restored = cause === "restart" || cause === "restore"
    const hasLimits = Object.values(record.limits).some((limit) => limit != null)
    if (hasLimits && record.cgroups.length === 0) await state.run("limits", this.#createCgroups(record))
    if (record.cgroups.length > 0 || restored) saveRecord(runDir, record)
    // The namespace is replaced in one turn of the event loop, so that the endpoints never lack one.
    if (cause === "restart") this.namespaces.delete(record)
    const isNew = this.namespaces.ensure(record)
    if (restored) restoredEndpoints.rebind([record], isNew)
    await this.networks.join(record, { restored })
    if (restored) await restoredEndpoints.reattached()
    // After a power cut, the workload must find its endpoints without a server.
    if (record.restart !== "no") await saveClusterState()
    if (state.on("attached") && restored) await this.networks.repair(record)
    if (!state.is("up")) return
    if (record.sysctls && (isNew || !record.sysctlFailures)) {
      this.namespaces.setSysctls(record, { restored: cause !== "run" })
      saveRecord(runDir, record)
    }
    record.reason = null
    // Without a process inside, the files are not read yet; `exec` writes them.
    if (record.command.length > 0) this.etcFiles.write(record)
    if (isSupervised(record)) await this.#startCommand(record, cause)
    if (!state.is("up")) killAll(record, processesIn(record.netns))
    if (!state.is("exited")) this.#follow(record)
  }

  async #createCgroups(record: WorkloadRecord): Promise<void> {
    record.cgroups = await createCgroups({ id: record.id, name: localName(record) }, record.limits, this.options.log)
  }

  #follow(record: WorkloadRecord): void {
    this.exits.watch(record)
    // The networks may have changed during the start. The caller's answer does not wait for their repair.
    setImmediate(() => void this.networks.repair(record))
  }

  async #startCommand(record: WorkloadRecord, cause: StartCause): Promise<void> {
    const { runDir } = this.options
    const options = { restored: cause === "restore", isRestart: cause !== "run", spare: this.#spare }
    const { process, supervisor } = await startSupervisor(runDir, record, enterSpec(record, runDir), options)
    record.process = process
    // Without a restart policy the workload ends with its command, also if the supervisor was killed.
    record.supervisor = record.restart === "no" ? null : supervisor
    // The workload may have been removed meanwhile.
    if (this.table.get(record) === record) saveRecord(runDir, record)
  }

  /**
   * Brings a workload back. A missing server, network or file system may appear later, so failures
   * are retried with backoff until the workload is stopped or removed.
   */
  async #restore(record: WorkloadRecord, retryMs: number): Promise<void> {
    const state = this.table.stateOf(record)
    if (!state.on("restore")) return
    if (this.#holdReason !== null) {
      record.reason = this.#holdReason
      return this.#defer(record, RESTORE_RETRY_MIN_MS)
    }
    try {
      await state.run("restore", this.#bringUp(record, "restore"))
      if (record.process !== null) this.table.emit("workload_started", record, "started again")
    } catch (error) {
      const why = asOvlError(error).message
      if (record.reason !== why)
        this.options.log.warn("cannot restore a workload, will retry", { workload: localName(record), why })
      record.reason = why
      this.#defer(record, retryMs)
    }
  }

  /** Restores the workload after `delayMs`. If that fails, the next pause is `retryMs`. */
  #defer(record: WorkloadRecord, delayMs: number, retryMs = Math.min(delayMs * 2, RESTORE_RETRY_MAX_MS)): void {
    const state = this.table.stateOf(record)
    if (!state.on("defer")) return
    state.wake = () => {
      cancel()
      this.#cancels.delete(cancel)
      void this.#restore(record, retryMs)
    }
    const cancel = this.options.clock.after(delayMs, state.wake)
    this.#cancels.add(cancel)
  }

  /** The supervisor was killed: its command is not restarted and its output is lost, so both are started again. */
  #replaceSupervisor(record: WorkloadRecord): void {
    const { runDir, log } = this.options
    if (!this.table.stateOf(record).is("found", "up")) return
    log.warn("the supervisor of a workload was killed; starting its command again", { workload: localName(record) })
    killAll(record, processesIn(record.netns))
    refreshCommand(runDir, record)
    Object.assign(record, { process: null, supervisor: null, paused: undefined, restartCount: record.restartCount + 1 })
    this.#defer(record, SUPERVISOR_RETRY_MS, RESTORE_RETRY_MIN_MS)
  }
}

export function isSupervised({ command, foreground }: WorkloadRecord): boolean {
  return command.length > 0 && !foreground
}
