/**
 * Validates requests about the workloads of `ovl run` and finds them by name. `WorkloadLifecycle` starts and ends them.
 */
import { messageOf, OvlError } from "../../base/errors.ts"
import { Job } from "../../base/job.ts"
import { KeyedQueue } from "../../base/keyed-queue.ts"
import { STOP_GRACE_MS } from "../../base/limits.ts"
import { nearest } from "../../base/nearest.ts"
import { kill, pidAlive, SIGCONT, SIGKILL } from "../../linux/process/process.ts"
import type { Change, ChangeBatch } from "../../model/cluster-state.ts"
import { HOLD_SCRIPT } from "../../model/workloads/lab-start.ts"
import { findByIdPrefix } from "../../model/lookup.ts"
import { foldName } from "../../model/names.ts"
import { ALL_TENANTS, DEFAULT_TENANT, problemOfTenant, tenantOf } from "../../model/tenants/tenant.ts"
import { localName, type WorkloadName, workloadKey } from "../../model/workloads/workload-name.ts"
import type { EnterSpec, RunSpec, WorkloadView } from "../../model/workloads/workload.ts"
import { type BatchSource, hasRemovalOf, touches } from "../components.ts"
import { refreshCommand, stopSignalOf } from "./command-processes.ts"
import { createRecord, identifyProcess } from "./create-record.ts"
import { EtcFiles } from "./etc-files.ts"
import { changedAddresses } from "./network-addresses.ts"
import { hasLostTenant, isNamed, unforwardedRoutes } from "./network-references.ts"
import { readCommandState, readExit, saveRecord, WorkloadPaths, type WorkloadRecord } from "./record.ts"
import { inheritSources, replaceWorkload } from "./replacement.ts"
import {
  failingProblems,
  notRestoredProblem,
  pausedProblem,
  unsavedProblem,
  withStartHint,
  workloadExited,
  workloadInForeground,
  workloadNotPaused,
  workloadOfOlderLab,
  workloadPaused,
  workloadWithoutProcess,
} from "./workload-errors.ts"
import { isSupervised, WorkloadLifecycle } from "./workload-lifecycle.ts"
import type { WorkloadOptions } from "./workload-options.ts"
import { WorkloadTable } from "./workload-table.ts"
import { libraryFinds } from "./library-lookup.ts"
import { enterSpec, workloadView } from "./workload-view.ts"
import type { ServiceManager } from "../host/sd-notify.ts"
import type { Problem } from "../../model/problem.ts"

/** At a shutdown of the host, the daemon has this long to end after the longest stop timeout. */
const SHUTDOWN_MARGIN_MS = 45_000

export class WorkloadManager {
  readonly lifecycle: WorkloadLifecycle
  /**
   * Removes the workloads whose tenant is gone. Servers do not know a workload without endpoints, so they let its
   * tenant be removed. Rejects with the first failure.
   */
  readonly eraseForeignRecords = new Job(() => this.#removeOfLostTenants(), { isDeferred: true }).run
  readonly #table: WorkloadTable
  readonly #etcFiles: EtcFiles
  readonly #changes = new KeyedQueue()

  constructor(private readonly options: WorkloadOptions) {
    this.#table = new WorkloadTable(options)
    this.#etcFiles = new EtcFiles(options)
    this.lifecycle = new WorkloadLifecycle(options, this.#table, this.#etcFiles)
  }

  close(): Promise<void> {
    return this.lifecycle.close()
  }

  /** Saves the records again that were deleted from the run directory. Returns their paths. */
  restoreRecords(): string[] {
    // A record that is saved before its namespace exists would keep the next daemon from restoring that namespace.
    return this.lifecycle.isCreatingNamespaces ? [] : this.#table.restoreRecords()
  }

  /**
   * Updates the workloads' endpoints and files in /etc for a batch of changes, and removes the workloads of lost
   * tenants. Call with each batch after the cluster state has applied it.
   */
  applyBatch({ snapshot, changes }: ChangeBatch, source: BatchSource): void {
    const isTakeover = ({ type, value }: Change) => type === "takeover" && value?.node === this.options.nodeName
    // After a restore, this node drops the endpoints that the cluster refuses to take back.
    const isDropped = ({ type, value }: Change) => source === "here" && type === "endpoint" && !value
    const hasLost = changes.some((change) => isTakeover(change) || isDropped(change))
    if (snapshot || hasLost || touches(changes, "network")) this.lifecycle.networksChanged()
    // The daemon's start brings a snapshot, and an older version may have written the files in /etc differently.
    if (snapshot || hasLost || hasRemovalOf(changes, "network"))
      this.#updateEtcFiles((record) => this.#etcFiles.refresh(record))
    else if (touches(changes, "service")) this.#updateEtcFiles((record) => this.#etcFiles.refreshNames(record))
    else if (changes.some(({ type, value }) => type === "endpoint" && (!value || value.aliases)))
      this.#updateEtcFiles((record) => this.#etcFiles.refreshAliases(record))
    if (touches(changes, "network")) this.#etcFiles.followEgress(this.#table.running())
    const mayEndTenant = ({ type, id }: Change) => type === "tenant" || type === "network" || id === this.options.nodeId
    if (snapshot || changes.some(mayEndTenant)) this.tenantsChanged()
  }

  /** Lists the tenant's workloads on this node. `tenant` may be ALL_TENANTS. */
  list(tenant = DEFAULT_TENANT): WorkloadView[] {
    return this.#recordsOf(tenant).map((record) => {
      const isStarting = this.#table.stateOf(record).is("starting")
      return { ...workloadView(record, this.options), ...(isStarting && { starting: true }) }
    })
  }

  /**
   * Creates and starts a workload. A failed call leaves nothing behind. Errors: name_taken (conflict), and those of
   * creating endpoints and of `replaceWorkload`.
   */
  async run(
    spec: RunSpec,
    tenant = DEFAULT_TENANT,
    signal?: AbortSignal,
  ): Promise<{ workload: WorkloadView; enter: EnterSpec; problems?: Problem[] }> {
    if (!spec.detach && !spec.command?.length)
      throw new OvlError("command_missing", "cannot run: a command is required unless -d is given", {
        hint: "add `-- CMD...`, or -d for a workload without a command",
      })
    const record = createRecord(spec, tenant, this.options)
    const warnings = await this.#changes.run(workloadKey(record), () => this.#create(record, spec, signal))
    this.options.taken.forget(record)
    const workload = workloadView(record, this.options)
    const enter = enterSpec(record, this.options.runDir)
    const problems = [
      ...warnings,
      ...unforwardedRoutes(record, this.options.clusterState),
      ...(await this.#attachProblems(record)),
    ]
    return { workload, enter, ...(problems.length > 0 && { problems }) }
  }

  async #create(record: WorkloadRecord, spec: RunSpec, signal?: AbortSignal): Promise<Problem[]> {
    const former = spec.replace && this.#get(record)
    const parts = { ...this.options, lifecycle: this.lifecycle, table: this.#table, signal }
    if (former) {
      const kept = inheritSources(former, record, spec)
      return [...kept, ...(await replaceWorkload(parts, former, record))]
    }
    // Until this node first has the cluster state, a saved workload is not in the table of workloads.
    if (this.#table.get(record) || this.lifecycle.namespaces.has(record) || this.#table.saved.find(record))
      throw new OvlError("name_taken", `cannot run ${record.name}: this node has a workload of that name`, {
        hint: `add --replace, choose another --name, or remove that one: \`ovl rm --force ${record.name}\``,
      })
    await this.lifecycle.create(record)
    return []
  }

  async #attachProblems(record: WorkloadRecord): Promise<Problem[]> {
    const { endpoints, restoredEndpoints, labelRules, unsaved } = this.options
    const own = restoredEndpoints.of(record)
    return [
      ...(record.restart === "no" ? [] : unsaved.attachProblems(record.name)),
      ...(await endpoints.allocator.unconfirmed.takeProblems(own)),
      ...(await labelRules.attachProblems(own)),
    ]
  }

  async enter(workload: WorkloadName): Promise<EnterSpec> {
    const record = this.#find(workload)
    await this.#table.stateOf(record).after("namespace", "limits")
    if (record.status === "exited") throw workloadExited("enter", record)
    if (this.#isPaused(record)) throw workloadPaused("enter", record)
    this.#etcFiles.write(record)
    return enterSpec(record, this.options.runDir)
  }

  /** Whether the workload's programs find a name of DNS. Resolves to null unless the workload has a running command. */
  async programsFind(workload: WorkloadName, name: string): Promise<boolean | null> {
    const record = this.#get(workload)
    const enter = record && enterSpec(record, this.options.runDir)
    return enter?.pid ? libraryFinds(enter, name) : null
  }

  /** Records the pid of a foreground command, with which the workload ends. */
  started(workload: WorkloadName, pid: number): void {
    const record = this.#find(workload)
    record.process = identifyProcess(pid) ?? record.process
    saveRecord(this.options.runDir, record)
    this.lifecycle.exits.watch(record)
  }

  /** Call when the command has ended: ends the workload. */
  async ended(workload: WorkloadName, exitCode: number): Promise<void> {
    const record = this.#get(workload)
    if (!record) return
    const exit = readExit(this.options.runDir, record)
    // A supervisor writes the exit file before it reports. Without that file, the report is about the command from
    // before a restart.
    if (exit === null && isSupervised(record)) return
    await this.lifecycle.exits.end(record, "commandEnded", exit ?? { exitCode, reason: null })
  }

  /**
   * Sends the stop signal, then SIGKILL after `graceMs` or the workload's stop timeout, and ends the workload. Its
   * restart policy no longer applies. Resolves with warnings.
   */
  async stop(workload: WorkloadName, options: { graceMs?: number }): Promise<Problem[]> {
    const record = this.#find(workload)
    // A restart or a replacement that has begun earlier still starts a successor, which must stop too.
    const ofSuccessor = this.#changes.run(workloadKey(record), async () => {
      const current = this.#table.get(record)
      return current && current !== record ? this.lifecycle.stop(current, options) : []
    })
    return (await Promise.all([this.lifecycle.stop(record, options), ofSuccessor])).flat()
  }

  /**
   * Starts an exited workload, and resolves with warnings. Does nothing if the workload runs. Errors: workload_paused,
   * and those of `run`.
   */
  startAgain(workload: WorkloadName): Promise<Problem[]> {
    return this.#inTurn(workload, async (record) => {
      if (this.lifecycle.hasEnded(record) && !record.foreground) return this.#restart(record, 0)
      if (record.paused) throw workloadPaused("start", record)
      return []
    })
  }

  /**
   * Stops the command and starts it again. Resolves with warnings. Errors: workload_in_foreground, and those of `run`.
   */
  restart(workload: WorkloadName, { graceMs }: { graceMs?: number }): Promise<Problem[]> {
    return this.#inTurn(workload, async (record) => {
      if (record.foreground) throw workloadInForeground("restart", record)
      return this.#restart(record, graceMs)
    })
  }

  async #restart(record: WorkloadRecord, graceMs?: number): Promise<Problem[]> {
    const { clusterState, endpoints, restoredEndpoints, taken } = this.options
    // A workload of an older lab runs HOLD_SCRIPT, whose shell would stop itself and wait for `lab up`.
    if (record.command[2] === HOLD_SCRIPT) throw workloadOfOlderLab(record)
    // The user asks for all of the workload's networks, also for those where its endpoint was taken over.
    if (record.status === "exited") taken.forget(record)
    const formerIds = restoredEndpoints.of(record).map(({ id }) => id)
    const restarted = await this.lifecycle.restart(record, graceMs).catch((error) => {
      throw withStartHint(error, record)
    })
    if (restarted === null)
      throw new OvlError("workload_not_found", `cannot start ${record.name}: it was removed meanwhile`)
    const { next, warnings } = restarted
    const changed = restoredEndpoints.of(next).flatMap((endpoint) => {
      const network = clusterState.nameOf("networks", endpoint.networkId)
      const before = record.networks.find((each) => isNamed(each, network))?.last
      return before ? changedAddresses(endpoint, network, before, "reach it by its name") : []
    })
    const problems = [...warnings, ...changed, ...this.#problemsOf(next)]
    const kept = restoredEndpoints.of(next).filter(({ id }) => formerIds.includes(id))
    if (kept.length > 0) await endpoints.allocator.unconfirmed.recordKept(kept)
    return [...problems, ...(await this.#attachProblems(next))]
  }

  /**
   * SIGKILL and the stop signal count as a stop, as in Docker; only SIGKILL waits for the end. A paused workload gets
   * any other signal when it continues. Errors: workload_exited, workload_paused, workload_without_process.
   */
  async kill(workload: WorkloadName, signal: number): Promise<void> {
    const record = this.#find(workload)
    await this.lifecycle.whenStarted(record)
    if (record.status === "exited") throw workloadExited("kill", record)
    if (signal === SIGKILL) return void (await this.lifecycle.stop(record, { graceMs: 0, crash: true }))
    if (signal === stopSignalOf(record)) {
      if (record.process === null) await this.stop(record, { graceMs: 0 })
      else this.lifecycle.terminate(record)
      return
    }
    if (signal === SIGCONT && record.paused) throw workloadPaused("signal", record)
    if (record.process === null) throw workloadWithoutProcess("signal", record)
    if (!pidAlive(record.process.pid, record.process.startTime)) throw workloadExited("signal", record)
    kill(record.process.pid, signal)
  }

  /**
   * Suspends the workload's processes with SIGSTOP. Errors: workload_exited, workload_paused, workload_without_process.
   */
  pause(workload: WorkloadName): Promise<void> {
    return this.#inTurn(workload, async (record) => {
      if (this.lifecycle.hasEnded(record)) throw workloadExited("pause", record)
      if (record.paused) throw workloadPaused("pause", record)
      if (record.process === null && record.command.length > 0) throw workloadWithoutProcess("pause", record)
      await this.lifecycle.pause(record)
    })
  }

  /** Continues the processes of a paused workload with SIGCONT. Errors: workload_not_paused. */
  unpause(workload: WorkloadName): Promise<void> {
    return this.#inTurn(workload, async (record) => {
      if (!record.paused) throw workloadNotPaused(record)
      await this.lifecycle.unpause(record)
    })
  }

  /** Runs the changes of one workload one after another. `stop`, `kill` and `remove` do not wait for their turn. */
  async #inTurn<T>(workload: WorkloadName, change: (record: WorkloadRecord) => Promise<T>): Promise<T> {
    const { name, tenant } = this.#find(workload)
    return this.#changes.run(workloadKey({ name, tenant }), async () => {
      const record = this.#find({ name, tenant })
      await this.lifecycle.whenStarted(record)
      return change(record)
    })
  }

  /** Returns false for a workload that is paused, or is starting, stopping or stopped. */
  isRunning(workload: WorkloadName): boolean {
    const record = this.#table.get(workload)
    return record !== undefined && this.#table.stateOf(record).is("up") && !this.#isPaused(record)
  }

  isPaused(workload: WorkloadName): boolean {
    const record = this.#table.get(workload)
    return record !== undefined && this.#isPaused(record)
  }

  #isPaused(record: WorkloadRecord): boolean {
    if (record.paused) refreshCommand(this.options.runDir, record)
    return record.paused === true
  }

  /**
   * Removes the workload; with `force`, a running workload is stopped first. Errors: workload_not_found,
   * workload_running (conflict) unless `force`.
   */
  async remove(workload: WorkloadName, options: { force: boolean }): Promise<void> {
    const record = this.#find(workload)
    if (record.status === "running" && !options.force)
      throw new OvlError(
        "workload_running",
        `cannot remove ${record.name}: it is ${this.#isPaused(record) ? "paused" : "running"}`,
        {
          hint: `stop it with \`ovl stop ${record.name}\`, or use --force`,
        },
      )
    await this.#discard(record, 0)
  }

  /**
   * Call when the daemon stops. At a shutdown, it stops the workloads that have a stop signal or timeout. The others are
   * left to systemd, which sends SIGTERM to each of their processes and waits longer than `ovl stop`.
   */
  async stopIfHostShutsDown(manager: Pick<ServiceManager, "isHostShuttingDown" | "extendTimeout">): Promise<void> {
    const hasStopOptions = (each: WorkloadRecord) => each.stopSignal !== undefined || each.stopTimeoutMs !== undefined
    const records = this.#table.running().filter(isSupervised).filter(hasStopOptions)
    if (records.length === 0 || !manager.isHostShuttingDown()) return
    const graceMs = Math.max(...records.map(({ stopTimeoutMs }) => stopTimeoutMs ?? STOP_GRACE_MS))
    manager.extendTimeout(graceMs + SHUTDOWN_MARGIN_MS)
    this.options.log.info("the host shuts down, stopping the workloads", { count: records.length })
    for (const result of await Promise.allSettled(records.map((record) => this.lifecycle.stopUntilBoot(record))))
      if (result.status === "rejected") throw result.reason
  }

  /** Stops and removes the workloads of all tenants. Resolves with a warning for each one that had to be killed. */
  async removeAll(): Promise<Problem[]> {
    return (await Promise.all(this.#table.all().map((record) => this.#discard(record)))).flat()
  }

  async #discard(record: WorkloadRecord, graceMs?: number): Promise<Problem[]> {
    const warnings = await this.lifecycle.stop(record, { graceMs })
    // A restart may have replaced the record meanwhile.
    const current = this.#table.get(record)
    if (current !== record && current?.id === record.id) return this.#discard(current, graceMs)
    this.#table.forget(record)
    this.options.taken.forget(record)
    return warnings
  }

  has(workload: WorkloadName): boolean {
    return this.#get(workload) !== undefined
  }

  /**
   * Runs a connect or a disconnect, and afterwards gives the workload the egress and the ports that it lacks. `change`
   * gets no record if `run` created no workload of that name.
   */
  async changeNetworks<T>(workload: WorkloadName, change: (record?: WorkloadRecord) => Promise<T>): Promise<T> {
    const { networks } = this.lifecycle
    const found = this.#get(workload)
    if (!found) return change()
    try {
      await this.#table.stateOf(found).after("namespace")
      return await networks.inTurn(workload, () => change(this.#get(workload)))
    } finally {
      const record = this.#get(workload)
      if (record) await networks.repair(record).then(() => this.#table.stateOf(record).wake())
      // After a power cut, the workload must find its present endpoints without a server.
      if (record && record.restart !== "no") await this.options.saveClusterState()
    }
  }

  /**
   * Reports running workloads that are paused, or lack a network, their egress, their ports or a setting. An exited
   * workload is reported only for a lost network, and only if its restart policy shows that it is meant to run again.
   */
  problems(): Problem[] {
    return this.#table.all().flatMap((record) => {
      const problemsWhileExited = () => (record.restart === "no" ? [] : this.lifecycle.networks.problems(record))
      const whyUnsaved = this.#table.saved.whyUnsaved(record)
      const isRestarted = record.restart !== "no" && this.#table.stateOf(record).is("up")
      const problems = [
        ...(isRestarted ? failingProblems(record, readCommandState(this.options.runDir, record)) : []),
        ...(record.status === "running" ? this.#problemsOf(record) : problemsWhileExited()),
        ...(whyUnsaved ? [unsavedProblem(record, whyUnsaved)] : []),
      ]
      return hasLostTenant(record, this.options) ? [] : problems.map((each) => problemOfTenant(each, record.tenant))
    })
  }

  #problemsOf(record: WorkloadRecord): Problem[] {
    const { networks, namespaces } = this.lifecycle
    const ofNetworks = networks.problems(record)
    const state = this.#table.stateOf(record)
    // The reason of the last attempt holds during the next one, until that attempt has got an endpoint.
    const isRetrying = state.is("starting") && this.options.restoredEndpoints.of(record).length === 0
    const hasFailedToStart = record.reason !== null && (state.is("waiting") || isRetrying)
    return [
      ...(this.#isPaused(record) ? [pausedProblem(record)] : []),
      ...(hasFailedToStart && ofNetworks.length === 0 ? [notRestoredProblem(record)] : ofNetworks),
      ...namespaces.problems(record),
      ...unforwardedRoutes(record, this.options.clusterState),
    ]
  }

  log(workload: WorkloadName): { path: string; isGrowing: () => boolean } {
    const record = this.#find(workload)
    return { path: new WorkloadPaths(this.options.runDir, record).log, isGrowing: () => record.status === "running" }
  }

  /**
   * Removes the workloads of lost tenants in the background. Call it when tenants have changed, and when the saved
   * workloads were loaded.
   */
  tenantsChanged(): void {
    const { log } = this.options
    this.eraseForeignRecords().catch((error) => log.error("cannot remove a workload", { why: messageOf(error) }))
  }

  /** The workloads that `eraseForeignRecords` has yet to remove. */
  recordsOfLostTenants(): WorkloadRecord[] {
    return this.#table.all().filter((record) => hasLostTenant(record, this.options))
  }

  async #removeOfLostTenants(): Promise<void> {
    if (this.recordsOfLostTenants().length === 0 || !(await this.lifecycle.networks.catchUp())) return
    const discard = (record: WorkloadRecord) => {
      const message = "removing a workload: its tenant was removed, or is not this node's any more"
      this.options.log.warn(message, { workload: localName(record) })
      // The removal of a tenant waits only a limited time for the nodes.
      return this.#discard(record, Math.min(record.stopTimeoutMs ?? STOP_GRACE_MS, STOP_GRACE_MS))
    }
    for (const result of await Promise.allSettled(this.recordsOfLostTenants().map(discard)))
      if (result.status === "rejected") throw result.reason
  }

  #updateEtcFiles(update: (record: WorkloadRecord) => void): void {
    try {
      for (const record of this.#table.running()) update(record)
    } catch (error) {
      this.options.log.warn("cannot update /etc files of workloads", { why: messageOf(error) })
    }
  }

  #recordsOf(tenant: string): WorkloadRecord[] {
    const isOwn = (record: WorkloadRecord) => tenantOf(record) === tenant && !hasLostTenant(record, this.options)
    return this.#table.all().filter((record) => tenant === ALL_TENANTS || isOwn(record))
  }

  #get(workload: WorkloadName): WorkloadRecord | undefined {
    const record = this.#table.get(workload)
    return record && !hasLostTenant(record, this.options) ? record : undefined
  }

  /** Finds a workload by its name, its id, or the beginning of its id. Errors: workload_not_found. */
  #find(workload: WorkloadName): WorkloadRecord {
    const { name } = workload
    const record = this.#get(workload) ?? findByIdPrefix(this.#recordsOf(tenantOf(workload)), foldName(name))
    if (record) return record
    const suggestion = nearest(
      name,
      this.#recordsOf(tenantOf(workload)).map((each) => each.name),
    )
    throw new OvlError("workload_not_found", `no workload ${name} on this node`, {
      hint: suggestion
        ? `did you mean ${suggestion}? \`ovl ps\` lists this node's workloads`
        : "`ovl ps` lists this node's workloads, `ovl endpoint ls` those of every node; for a Docker container, use `docker` in place of `ovl`",
    })
  }
}
