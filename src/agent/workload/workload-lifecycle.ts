/** The states of workloads and the order of each transition: start, restore, pause, end of the command, stop, restart. */
import { existsSync } from "node:fs"
import { sleep } from "../../base/clock.ts"
import { asOvlError, type OvlError } from "../../base/errors.ts"
import type { EventType } from "../../base/event-types.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import { processesIn, processesInSlices } from "../../linux/namespaces.ts"
import { watchExit } from "../../linux/process.ts"
import { tenantOf } from "../../model/tenant.ts"
import { localName, workloadKey } from "../../model/workload-name.ts"
import type { AgentContext } from "../components.ts"
import { STATE_FILES } from "../host/data-files.ts"
import type { StateFiles } from "../host/state-file.ts"
import { createCgroups, processesInCgroups, removeCgroups } from "./cgroup.ts"
import {
  CommandProcesses,
  isAlive,
  killAll,
  killProcesses,
  lastProcess,
  refreshCommand,
  unpause,
} from "./command-processes.ts"
import type { EtcFiles } from "./etc-files.ts"
import { EtcMountKeeper } from "./etc-mount-keeper.ts"
import { completeDescription, rememberAddresses } from "./network-references.ts"
import {
  deleteCommandFiles,
  deleteRecord,
  type FinalExit,
  readExit,
  saveRecord,
  type WorkloadRecord,
} from "./record.ts"
import { NOT_STARTED, restorable, type SavedWorkload, SavedWorkloads } from "./saved-workloads.ts"
import { SpareSupervisor } from "./spare-supervisor.ts"
import { startSupervisor } from "./start-supervisor.ts"
import { WorkloadNetworks, type WorkloadNetworksOptions } from "./workload-networks.ts"
import { enterSpec } from "./workload-view.ts"
import { WorkloadNamespaces } from "./workload-namespace.ts"

/** Delay before the end of a workload is processed again, after a failure such as no server. */
const WORKLOAD_RETRY_MS = 2_000
/** Pause before a workload that could not be restored is tried again; doubled after each failure. */
const RESTORE_RETRY_MIN_MS = 500
const RESTORE_RETRY_MAX_MS = 60_000
/** Tries to remove the control groups of killed processes, and the pause between two. */
const CGROUP_TRIES_MAX = 100
const CGROUP_RETRY_MS = 10

export interface WorkloadOptions
  extends WorkloadNetworksOptions,
    Pick<AgentContext, "runDir" | "events" | "random" | "log"> {
  stateFiles: StateFiles
  kernel: Kernel
  nodeName: string
  /** Resolves when this node's copy of the catalog is on disk. */
  saveCatalog: () => Promise<void>
  /** The host's search domains. */
  searchDomains: () => readonly string[]
}

/** The command that brings a workload up, or `restore` for its restart policy. */
type StartCause = "run" | "start" | "restart" | "restore"

export class WorkloadLifecycle {
  readonly networks: WorkloadNetworks
  readonly namespaces: WorkloadNamespaces
  readonly #options: WorkloadOptions
  /** By `workloadKey`; shared with the `WorkloadManager`. */
  readonly #records: Map<string, WorkloadRecord>
  readonly #saved: SavedWorkloads
  readonly #etcFiles: EtcFiles
  readonly #etcMounts: EtcMountKeeper
  /** Starts in progress. The promises never reject. */
  readonly #starting = new Map<WorkloadRecord, Promise<void>>()
  /** The last creation of each workload's control groups. */
  readonly #limiting = new WeakMap<WorkloadRecord, Promise<void>>()
  /** The API may accept a `run` before `resume`, which is for the workloads of earlier daemons. */
  readonly #createdHere = new WeakSet<WorkloadRecord>()
  /** Workloads that are being ended, so that each ends once. */
  readonly #ending = new Map<string, Promise<void>>()
  readonly #cancels = new Set<() => void>()
  /** For each workload that waits for its next restore, the function that begins it at once. */
  readonly #waiting = new WeakMap<WorkloadRecord, () => void>()
  #holdReason: string | null = null
  /** Workloads that have got their endpoints and are not ending. */
  readonly #up = new WeakSet<WorkloadRecord>()
  readonly #processes: CommandProcesses
  readonly #spare: SpareSupervisor
  /** The last attempt to restore each workload. The promises never reject. */
  readonly #restoring = new WeakMap<WorkloadRecord, Promise<void>>()
  /** Workloads whose command `restart` ends. They keep their endpoints. */
  readonly #restarting = new Set<WorkloadRecord>()

  constructor(options: WorkloadOptions, records: Map<string, WorkloadRecord>, etcFiles: EtcFiles) {
    this.#options = options
    this.#records = records
    this.#saved = new SavedWorkloads(options.stateFiles)
    this.#etcFiles = etcFiles
    this.namespaces = new WorkloadNamespaces(options)
    this.#etcMounts = new EtcMountKeeper({ ...options, records })
    this.#processes = new CommandProcesses(options.runDir, options.clock)
    this.#spare = new SpareSupervisor(options)
    this.networks = new WorkloadNetworks(options, {
      isUp: (record) => this.#isWanted(record) && this.#up.has(record),
      save: (record) => this.save(record),
      refreshEtcFiles: (record) => etcFiles.refresh(record),
    })
    options.kernel.beforeInterface = (netns, ifname) => queueMicrotask(() => this.#interfaceCreated(netns, ifname))
  }

  #interfaceCreated(netns: string, ifname: string): void {
    const record = this.#records.values().find((each) => each.sysctls && each.netns === netns)
    if (record?.status !== "running") return
    try {
      this.namespaces.setSysctlsOf(record, ifname)
    } catch (error) {
      this.#options.log.warn("cannot save a workload", { workload: record.name, why: asOvlError(error).message })
    }
  }

  /** Saves the description of a running workload. */
  save(record: WorkloadRecord): void {
    saveRecord(this.#options.runDir, record)
    this.#saved.save(record, record.stopRequested ? "stopped" : null)
  }

  /** Also true for a saved workload that is not restored yet, as before the first catalog. */
  isNameTaken(record: WorkloadRecord): boolean {
    return this.#records.has(workloadKey(record)) || this.namespaces.has(record) || !!this.#saved.find(record)
  }

  /** Call when networks were created or removed. */
  networksChanged(): void {
    for (const record of this.#records.values()) {
      this.restoreNow(record)
      void this.networks.repair(record)
    }
  }

  #isWanted(record: WorkloadRecord): boolean {
    return this.#isCurrent(record) && record.status === "running" && !this.#restarting.has(record)
  }

  /** False if it was removed, or a further start has replaced the record. */
  #isCurrent(record: WorkloadRecord): boolean {
    return this.#records.get(workloadKey(record)) === record
  }

  /** Registers and starts a new workload. A failed call leaves nothing behind. */
  create(record: WorkloadRecord): Promise<void> {
    return this.#start(record, "run", async () => {
      record.status = "exited"
      this.#records.delete(workloadKey(record))
      this.namespaces.delete(record)
      removeCgroups(record.cgroups)
      this.#saved.delete(record)
      deleteRecord(this.#options.runDir, record)
      // A connect may have added an endpoint meanwhile.
      await this.#options.endpoints.withdrawWorkload(record)
    })
  }

  /**
   * Ends the command if it runs, and starts it again in a new namespace. A running workload keeps its endpoints, so it
   * needs no server. After a failed start the workload has exited. Resolves with the new record; null if the workload was
   * removed meanwhile. Call it once at a time for a workload.
   */
  async restart(record: WorkloadRecord, graceMs: number): Promise<WorkloadRecord | null> {
    await this.#starting.get(record)
    this.#restarting.add(record)
    try {
      await this.#restoring.get(record)
      if (record.status === "running") {
        await this.#processes.stop(record, graceMs)
        await this.#killLeftovers(record)
      }
      // The end of the command, or a stop, may have begun to withdraw the endpoints.
      await this.#ending.get(workloadKey(record))?.catch(() => {})
    } finally {
      this.#restarting.delete(record)
    }
    if (!this.#isCurrent(record)) return null
    const keepsEndpoints = record.status === "running"
    if (keepsEndpoints) {
      rememberAddresses(record, this.#options.restoredEndpoints.of(record))
      this.#emitExit(record, readExit(this.#options.runDir, record))
    }
    // With a new record, whatever still waits for the former command finds that one exited.
    const next: WorkloadRecord = {
      ...structuredClone(record),
      ...NOT_STARTED,
      cgroups: record.cgroups,
      status: "running",
      exitCode: null,
    }
    record.status = "exited"
    await this.#start(next, keepsEndpoints ? "restart" : "start", async (error) => {
      next.stopRequested = true
      await this.#end(next, { exitCode: null, reason: error.message }).catch(() => this.#endAfterExit(next))
    })
    return next
  }

  async #start(record: WorkloadRecord, cause: StartCause, undo: (error: OvlError) => Promise<void>): Promise<void> {
    this.#records.set(workloadKey(record), record)
    this.#createdHere.add(record)
    const settled = Promise.withResolvers<void>()
    this.#starting.set(record, settled.promise)
    // A supervisor that does not wait yet starts during the attach.
    if (isSupervised(record)) this.#spare.prepare()
    try {
      // Save the records first: after a crash they name the namespace to remove or to restore.
      this.save(record)
      if (cause !== "run") deleteCommandFiles(this.#options.runDir, record)
      await this.#bringUp(record, cause)
    } catch (error) {
      await undo(asOvlError(error))
      throw error
    } finally {
      this.#starting.delete(record)
      settled.resolve()
    }
    this.namespaces.prepareNext()
    if (isSupervised(record)) this.#spare.prepareNext()
    this.#emit("workload_started", record, cause === "run" ? "started" : "started again")
  }

  #emitExit(record: WorkloadRecord, exit: FinalExit | null): void {
    const statusText =
      exit?.exitCode == null ? "" : ` with status ${exit.exitCode}${exit.reason === "oom" ? ": out of memory" : ""}`
    this.#emit("workload_exited", record, `ended${statusText}`)
  }

  #emit(type: Extract<EventType, `workload_${string}`>, { name, tenant }: WorkloadRecord, what: string): void {
    this.#options.events.emit(type, `workload ${name} ${what}`, { workload: name }, tenantOf({ tenant }))
  }

  /** Resolves when no start is in progress, and the record has the present process. Never rejects. */
  async whenStarted(record: WorkloadRecord): Promise<void> {
    await this.#starting.get(record)
    await this.whenLimited(record)
    refreshCommand(this.#options.runDir, record)
  }

  /** True if the workload has exited, or its command has and the rest is about to. */
  hasEnded(record: WorkloadRecord): boolean {
    const isEnding = this.#ending.has(workloadKey(record)) || (lastProcess(record) !== null && !isAlive(record))
    return record.status === "exited" || isEnding
  }

  /**
   * Waits for a start in progress, whose endpoints and process would otherwise outlive the workload.
   * With `crash`, no process gets SIGTERM first.
   */
  async stop(record: WorkloadRecord, options: { graceMs: number; crash?: boolean }): Promise<void> {
    await this.whenStarted(record)
    if (record.status === "exited") return
    this.#requestStop(record)
    this.#up.delete(record)
    if (options.crash) this.#processes.crash(record)
    await this.#processes.stop(record, options.graceMs)
    await this.#end(record, readExit(this.#options.runDir, record))
  }

  /** Sends SIGTERM and does not wait. When the command ends, the workload has stopped. */
  terminate(record: WorkloadRecord): void {
    this.#requestStop(record)
    this.#processes.terminate(record)
    saveRecord(this.#options.runDir, record)
  }

  #requestStop(record: WorkloadRecord): void {
    record.stopRequested = true
    // Save first, so that the workload is not restored after a power cut.
    this.#saved.save(record, "stopped")
  }

  async pause(record: WorkloadRecord): Promise<void> {
    // Save first: after a crash, the next daemon must know that there is something to continue.
    saveRecord(this.#options.runDir, { ...record, paused: true })
    record.paused = true
    await this.#processes.pause(record)
    this.#emit("workload_paused", record, "paused")
  }

  unpause(record: WorkloadRecord): void {
    unpause(record)
    saveRecord(this.#options.runDir, record)
    this.#emit("workload_resumed", record, "unpaused")
  }

  /**
   * Call after a start, before endpoints without a namespace are withdrawn: recreates the namespaces of the workloads
   * to restore, so that their endpoints are kept. `resume` then starts their commands.
   */
  restoreNamespaces(): void {
    const { runDir, log } = this.#options
    let hasNewNamespace = false
    const saved = this.#saved.load()
    this.#markNetworks(saved)
    this.#saveLost()
    for (const record of restorable(saved, (each) => this.#records.get(workloadKey(each)))) {
      this.#records.set(workloadKey(record), record)
      try {
        saveRecord(runDir, record)
        if (record.status === "running" && this.namespaces.ensure(record)) hasNewNamespace = true
      } catch (error) {
        log.warn("cannot restore the namespace of a workload", {
          workload: localName(record),
          why: asOvlError(error).message,
        })
      }
    }
    this.restoreEndpoints(hasNewNamespace)
  }

  /** The run directory has the record of a running workload whose saved one is damaged. */
  #saveLost(): void {
    for (const record of this.#records.values()) {
      try {
        if (record.status === "running" && this.#saved.isLost(record)) this.#saved.save(record, null)
      } catch (error) {
        this.#options.log.warn("cannot save a workload", {
          workload: localName(record),
          why: asOvlError(error).message,
        })
      }
    }
  }

  /** Completes the descriptions of an older version. */
  #markNetworks(saved: readonly SavedWorkload[]): void {
    const { catalog, restoredEndpoints, stateFiles, runDir, log } = this.#options
    const keyFile = stateFiles.pathOf(STATE_FILES.tunnelKeys)
    const hadTunnel = existsSync(keyFile) || stateFiles.damaged.has(keyFile)
    const mark = (record: WorkloadRecord, save: () => void) => {
      try {
        if (completeDescription(record, restoredEndpoints.of(record), catalog, hadTunnel)) save()
      } catch (error) {
        log.warn("cannot save the networks of a workload", {
          workload: localName(record),
          why: asOvlError(error).message,
        })
      }
    }
    for (const { record, end } of saved) mark(record, () => this.#saved.save(record, end))
    for (const record of this.#records.values()) mark(record, () => saveRecord(runDir, record))
  }

  /** Until the returned function is called, workloads that come back wait with this reason. */
  holdRestores(reason: string): () => void {
    this.#holdReason = reason
    return () => {
      this.#holdReason = null
    }
  }

  /** Ends the pause of a workload that could not be restored. */
  restoreNow(record: WorkloadRecord): void {
    this.#waiting.get(record)?.()
  }

  /** Call when the catalog may have further endpoints of restored workloads. */
  restoreEndpoints(hasNewNamespace = false): void {
    const running = [...this.#records.values()].filter(({ status }) => status === "running")
    this.#options.restoredEndpoints.rebind(running, hasNewNamespace)
  }

  /**
   * Call after a start: ends workloads whose command or namespace ended while no daemon ran, and starts restored ones.
   */
  async resume(): Promise<void> {
    this.#etcMounts.start()
    for (const record of [...this.#records.values()]) {
      if (record.status === "exited" || this.#createdHere.has(record)) continue
      if (record.restart !== "no" && record.supervisor === null) {
        void this.#restore(record, RESTORE_RETRY_MIN_MS)
        continue
      }
      // The daemon ended after creating the workload and before starting its command.
      const neverStarted = lastProcess(record) === null && record.command.length > 0
      const hasEnded =
        neverStarted || !this.namespaces.has(record) || (lastProcess(record) !== null && !isAlive(record))
      if (hasEnded) await this.#endAfterExit(record)
      else this.#follow(record)
      if (record.awaited?.length) this.networks.repairWhenCurrent(record)
    }
    void this.#options.synced.then(() => this.networksChanged())
  }

  close(): Promise<void> {
    this.#etcMounts.close()
    this.networks.close()
    this.namespaces.close()
    for (const cancel of this.#cancels) cancel()
    return this.#spare.close()
  }

  /** Creates whatever the description names and the host lacks: at the first start, and whenever the workload comes back. */
  async #bringUp(record: WorkloadRecord, cause: StartCause): Promise<void> {
    const { runDir, restoredEndpoints, saveCatalog } = this.#options
    const options = { restored: cause === "restart" || cause === "restore" }
    const hasLimits = Object.values(record.limits).some((limit) => limit != null)
    if (hasLimits && record.cgroups.length === 0) await this.#createCgroups(record)
    if (record.cgroups.length > 0 || options.restored) saveRecord(runDir, record)
    // In one turn with its replacement, so that the endpoints never lack a namespace.
    if (cause === "restart") this.namespaces.delete(record)
    const isNew = this.namespaces.ensure(record)
    if (options.restored) restoredEndpoints.rebind([record], isNew)
    await this.networks.join(record, options)
    if (options.restored) await restoredEndpoints.reattached()
    // After a power cut, the workload must find its endpoints without a server.
    if (record.restart !== "no") await saveCatalog()
    this.#up.add(record)
    if (options.restored) await this.networks.repair(record)
    if (!this.#isWanted(record)) return
    if (record.sysctls && (isNew || !record.sysctlFailures)) {
      this.namespaces.setSysctls(record, { restored: cause !== "run" })
      saveRecord(runDir, record)
    }
    record.reason = null
    // Without a process inside, the files are not read yet; `exec` writes them.
    if (record.command.length > 0) this.#etcFiles.write(record)
    if (isSupervised(record)) await this.#startCommand(record, cause)
    if (this.#isWanted(record)) this.#follow(record)
    else killAll(record, processesIn(record.netns))
  }

  #createCgroups(record: WorkloadRecord): Promise<void> {
    const created = createCgroups({ id: record.id, name: localName(record) }, record.limits, this.#options.log).then(
      (groups) => {
        record.cgroups = groups
      },
    )
    this.#limiting.set(record, created)
    return created
  }

  /** Resolves when control groups that are being created are in the record. Never rejects. */
  async whenLimited(record: WorkloadRecord): Promise<void> {
    await this.#limiting.get(record)?.catch(() => {})
  }

  #follow(record: WorkloadRecord): void {
    this.#up.add(record)
    this.watch(record)
    // For what has changed during the start. The answer does not wait for it.
    setImmediate(() => void this.networks.repair(record))
  }

  async #startCommand(record: WorkloadRecord, cause: StartCause): Promise<void> {
    const { runDir } = this.#options
    const options = { restored: cause === "restore", isRestart: cause !== "run", spare: this.#spare }
    const { process, supervisor } = await startSupervisor(runDir, record, enterSpec(record, runDir), options)
    record.process = process
    // Without a restart policy the workload ends with its command, also if the supervisor was killed.
    record.supervisor = record.restart === "no" ? null : supervisor
    // It may have been removed meanwhile.
    if (this.#isCurrent(record)) saveRecord(runDir, record)
  }

  /**
   * Brings a workload back. A missing server, network or file system may appear later, so failures
   * are retried with backoff until the workload is stopped or removed.
   */
  async #restore(record: WorkloadRecord, retryMs: number): Promise<void> {
    const { log } = this.#options
    if (!this.#isWanted(record)) return
    if (this.#holdReason !== null) {
      record.reason = this.#holdReason
      return this.#restoreLater(record, RESTORE_RETRY_MIN_MS)
    }
    try {
      const attempt = this.#bringUp(record, "restore")
      this.#restoring.set(
        record,
        attempt.catch(() => {}),
      )
      await attempt
      if (record.process !== null) this.#emit("workload_started", record, "started again")
    } catch (error) {
      const { message } = asOvlError(error)
      if (record.reason !== message)
        log.warn("cannot restore a workload, will retry", { workload: localName(record), why: message })
      record.reason = message
      this.#restoreLater(record, retryMs)
    }
  }

  #restoreLater(record: WorkloadRecord, retryMs: number): void {
    const retry = () => {
      cancel()
      this.#cancels.delete(cancel)
      this.#waiting.delete(record)
      void this.#restore(record, Math.min(retryMs * 2, RESTORE_RETRY_MAX_MS))
    }
    const cancel = this.#options.clock.after(retryMs, retry)
    this.#cancels.add(cancel)
    this.#waiting.set(record, retry)
  }

  /** Call when the command has ended by itself. */
  async commandEnded(record: WorkloadRecord, exit: FinalExit | null): Promise<void> {
    if (!this.#restarting.has(record)) await this.#end(record, exit)
  }

  async #end(record: WorkloadRecord, exit: FinalExit | null): Promise<void> {
    const key = workloadKey(record)
    const inProgress = this.#ending.get(key)
    if (inProgress) return inProgress
    if (record.status === "exited") return
    const ending = this.#endOnce(record, exit).finally(() => this.#ending.delete(key))
    this.#ending.set(key, ending)
    return ending
  }

  async #endOnce(record: WorkloadRecord, exit: FinalExit | null): Promise<void> {
    // The supervisor may have restarted the command since the record was last read.
    refreshCommand(this.#options.runDir, record)
    this.#up.delete(record)
    rememberAddresses(record, this.#options.restoredEndpoints.of(record))
    await this.#killLeftovers(record)
    await this.#options.endpoints.withdrawWorkload(record)
    this.namespaces.delete(record)
    // A connect or a restore may have added an endpoint meanwhile. Later ones fail, as the namespace is gone.
    await this.#options.endpoints.withdrawWorkload(record)
    await this.#removeCgroups(record)
    record.status = "exited"
    record.exitCode = exit?.exitCode ?? null
    record.reason = exit?.reason ?? null
    record.process = null
    record.supervisor = null
    record.paused = undefined
    if (record.foreground) this.forget(record)
    else {
      saveRecord(this.#options.runDir, record)
      this.#saved.save(record, record.stopRequested ? "stopped" : "exited")
    }
    this.#emitExit(record, exit)
  }

  /** As in a container, background processes of the command end with it. */
  async #killLeftovers({ cgroups, netns }: WorkloadRecord): Promise<void> {
    killProcesses(processesInCgroups(cgroups))
    for await (const pids of processesInSlices(netns)) killProcesses(pids)
  }

  /** Killed processes take a moment to leave their groups. */
  async #removeCgroups(record: WorkloadRecord): Promise<void> {
    for (let tries = 1; !removeCgroups(record.cgroups) && tries < CGROUP_TRIES_MAX; tries++)
      await sleep(this.#options.clock, CGROUP_RETRY_MS)
    record.cgroups = []
  }

  forget(record: WorkloadRecord): void {
    // The name and its files may belong to a newer workload by now.
    if (!this.#isCurrent(record)) return
    this.#saved.delete(record)
    deleteRecord(this.#options.runDir, record)
    // Last, so that a removal that has failed can be repeated.
    this.#records.delete(workloadKey(record))
  }

  /** Ends the workload when its process ends, also if another process is its parent. */
  watch(record: WorkloadRecord): void {
    const watched = lastProcess(record)
    if (!watched) return
    const cancel = watchExit(watched.pid, () => {
      this.#cancels.delete(cancel)
      // The pid changes when a foreground `run` hands over to the command.
      if (lastProcess(record) === watched) void this.#endAfterExit(record)
    })
    this.#cancels.add(cancel)
  }

  /** Ends a workload whose process is gone. The supervisor or caller may report the same end. */
  async #endAfterExit(record: WorkloadRecord): Promise<void> {
    try {
      const exit = record.foreground ? readExit(this.#options.runDir, record) : await this.#processes.exit(record)
      if (exit === null && record.supervisor !== null && !record.stopRequested) return this.#replaceSupervisor(record)
      await this.commandEnded(record, exit)
    } catch (error) {
      this.#options.log.warn("cannot end a workload, will retry", {
        workload: localName(record),
        why: asOvlError(error).message,
      })
      this.#cancels.add(this.#options.clock.after(WORKLOAD_RETRY_MS, () => void this.#endAfterExit(record)))
    }
  }

  /** The supervisor was killed: its command is not restarted and its output is lost, so both are started again. */
  #replaceSupervisor(record: WorkloadRecord): void {
    if (!this.#isWanted(record)) return
    const { runDir, clock, log } = this.#options
    log.warn("the supervisor of a workload was killed; starting its command again", { workload: localName(record) })
    this.#up.delete(record)
    killAll(record, processesIn(record.netns))
    refreshCommand(runDir, record)
    Object.assign(record, { process: null, supervisor: null, paused: undefined, restartCount: record.restartCount + 1 })
    this.#cancels.add(clock.after(WORKLOAD_RETRY_MS, () => void this.#restore(record, RESTORE_RETRY_MIN_MS)))
  }
}

export function isSupervised({ command, foreground }: WorkloadRecord): boolean {
  return command.length > 0 && !foreground
}
