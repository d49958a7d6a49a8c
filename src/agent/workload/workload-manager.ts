/** Validates requests about the workloads of `ovl run` and finds them by name. `WorkloadLifecycle` starts and ends them. */
import { messageOf, OvlError } from "../../base/errors.ts"
import { coalesced, KeyedQueue } from "../../base/keyed-queue.ts"
import { STOP_GRACE_MS } from "../../base/limits.ts"
import { nearest } from "../../base/nearest.ts"
import { kill, pidAlive, SIGCONT, SIGKILL, SIGTERM } from "../../linux/process.ts"
import { bareIp } from "../../model/addresses/ip.ts"
import { subnetOfAddress } from "../../model/addresses/network-subnets.ts"
import type { Change, ChangeBatch } from "../../model/catalog.ts"
import { HOLD_SCRIPT } from "../../model/lab-start.ts"
import { findByIdPrefix } from "../../model/lookup.ts"
import { foldName } from "../../model/names.ts"
import type { NetworkRecord } from "../../model/network.ts"
import type { Problem } from "../../model/node.ts"
import { hasDefaultRoute, routesOn } from "../../model/routes.ts"
import { ALL_TENANTS, DEFAULT_TENANT, problemOfTenant, tenantOf } from "../../model/tenant.ts"
import { localName, type WorkloadName, workloadKey } from "../../model/workload-name.ts"
import type { EnterSpec, RunSpec, WorkloadView } from "../../model/workload.ts"
import type { AttachTarget } from "../endpoints/target-namespace.ts"
import type { ContainerAttach } from "../endpoints/endpoint-creator.ts"
import { refreshCommand } from "./command-processes.ts"
import { createRecord, identifyProcess } from "./create-record.ts"
import { EtcFiles } from "./etc-files.ts"
import { loadRecords } from "./load-records.ts"
import {
  changedAddresses,
  type Connection,
  describeEndpoints,
  hasLostTenant,
  hasOwnDefaultRoute,
  isNamed,
  lostSecureNetworks,
  requestedOn,
  setNetworks,
  unforwardedRoutes,
} from "./network-references.ts"
import { readExit, saveRecord, WorkloadPaths, type WorkloadRecord } from "./record.ts"
import {
  pausedProblem,
  withStartHint,
  workloadExited,
  workloadInForeground,
  workloadNotPaused,
  workloadOfOlderLab,
  workloadPaused,
  workloadWithoutProcess,
} from "./workload-errors.ts"
import { isSupervised, WorkloadLifecycle, type WorkloadOptions } from "./workload-lifecycle.ts"
import { enterSpec, workloadView } from "./workload-view.ts"

export class WorkloadManager {
  readonly lifecycle: WorkloadLifecycle
  /** The servers do not know a workload without endpoints, so they remove its tenant. Rejects with the first failure. */
  readonly removeOfLostTenants = coalesced(() => this.#removeOfLostTenants())
  readonly #options: WorkloadOptions
  readonly #records = new Map<string, WorkloadRecord>()
  readonly #etcFiles: EtcFiles
  readonly #changes = new KeyedQueue()

  constructor(options: WorkloadOptions) {
    this.#options = options
    for (const record of loadRecords(options.runDir, options.stateFiles)) this.#records.set(workloadKey(record), record)
    this.#etcFiles = new EtcFiles(options)
    this.lifecycle = new WorkloadLifecycle(options, this.#records, this.#etcFiles)
  }

  close(): Promise<void> {
    return this.lifecycle.close()
  }

  /** Call with each batch after the catalog has applied it. */
  applyBatch({ snapshot, changes }: ChangeBatch): void {
    const hasLost = changes.some(({ type, value }) => type === "takeover" && value?.node === this.#options.nodeName)
    if (snapshot || hasLost || changes.some(({ type }) => type === "network")) this.lifecycle.networksChanged()
    // A start brings a snapshot, and an older version may have written the files differently.
    if (snapshot || hasLost || changes.some(({ type, value }) => type === "network" && !value))
      this.#updateEtcFiles((record) => this.#etcFiles.refresh(record))
    else if (changes.some(({ type }) => type === "service"))
      this.#updateEtcFiles((record) => this.#etcFiles.refreshNames(record))
    const mayEndTenant = ({ type, id }: Change) =>
      type === "tenant" || type === "network" || id === this.#options.nodeId
    if (snapshot || changes.some(mayEndTenant)) this.tenantsChanged()
  }

  /** `tenant` may be ALL_TENANTS. */
  list(tenant = DEFAULT_TENANT): WorkloadView[] {
    return this.#recordsOf(tenant).map((record) => workloadView(record, this.#options))
  }

  /** Errors: name_taken (conflict), and those of creating endpoints. A failed call leaves nothing behind. */
  async run(
    spec: RunSpec,
    tenant = DEFAULT_TENANT,
  ): Promise<{ workload: WorkloadView; enter: EnterSpec; problems?: Problem[] }> {
    if (!spec.detach && !spec.command?.length)
      throw new OvlError("command_missing", "cannot run: a command is required unless -d is given", {
        hint: "add `-- CMD...`, or -d for a workload without a command",
      })
    const record = createRecord(spec, tenant, this.#options)
    if (this.lifecycle.isNameTaken(record))
      throw new OvlError("name_taken", `cannot run ${record.name}: this node has a workload of that name`, {
        hint: `choose another --name, or remove that one: \`ovl rm --force ${record.name}\``,
      })
    await this.lifecycle.create(record)
    this.#options.taken.forget(record)
    const problems = unforwardedRoutes(record, this.#options.catalog)
    const enter = enterSpec(record, this.#options.runDir)
    return { workload: workloadView(record, this.#options), enter, ...(problems.length > 0 && { problems }) }
  }

  async enter(workload: WorkloadName): Promise<EnterSpec> {
    const record = this.#find(workload)
    await this.lifecycle.whenLimited(record)
    if (record.status === "exited") throw workloadExited("enter", record)
    if (this.#isPaused(record)) throw workloadPaused("enter", record)
    this.#etcFiles.write(record)
    return enterSpec(record, this.#options.runDir)
  }

  /** Reports the pid of a foreground command. */
  started(workload: WorkloadName, pid: number): void {
    const record = this.#find(workload)
    record.process = identifyProcess(pid) ?? record.process
    saveRecord(this.#options.runDir, record)
    this.lifecycle.watch(record)
  }

  /** Call when the command has ended: ends the workload. */
  async ended(workload: WorkloadName, exitCode: number): Promise<void> {
    const record = this.#get(workload)
    if (!record) return
    const exit = readExit(this.#options.runDir, record)
    // A supervisor writes the file first. Without it, the report is about the command before a restart.
    if (exit === null && isSupervised(record)) return
    await this.lifecycle.commandEnded(record, exit ?? { exitCode, reason: null })
  }

  /**
   * Sends SIGTERM, then SIGKILL after the grace period, and ends the workload. Its restart policy no longer applies.
   */
  async stop(workload: WorkloadName, options: { graceMs: number }): Promise<void> {
    await this.lifecycle.stop(this.#find(workload), options)
  }

  /** Does nothing if the workload runs. Resolves with warnings. Errors: workload_paused, and those of `run`. */
  startAgain(workload: WorkloadName): Promise<Problem[]> {
    return this.#inTurn(workload, async (record) => {
      if (this.lifecycle.hasEnded(record) && !record.foreground) return this.#restart(record, 0)
      if (record.paused) throw workloadPaused("start", record)
      return []
    })
  }

  /** Resolves with warnings. Errors: workload_in_foreground, and those of `run`. */
  restart(workload: WorkloadName, { graceMs }: { graceMs: number }): Promise<Problem[]> {
    return this.#inTurn(workload, async (record) => {
      if (record.foreground) throw workloadInForeground(record)
      return this.#restart(record, graceMs)
    })
  }

  async #restart(record: WorkloadRecord, graceMs: number): Promise<Problem[]> {
    const { catalog, restoredEndpoints, taken } = this.#options
    // Its shell would stop itself, and wait for `lab up`.
    if (record.command[2] === HOLD_SCRIPT) throw workloadOfOlderLab(record)
    // As with `run`, the user asks for all of its networks.
    if (record.status === "exited") taken.forget(record)
    const next = await this.lifecycle.restart(record, graceMs).catch((error) => {
      throw withStartHint(error, record)
    })
    if (next === null) throw new OvlError("workload_not_found", `cannot start ${record.name}: it was removed meanwhile`)
    return [...changedAddresses(next, restoredEndpoints.of(next), catalog), ...this.#problemsOf(next)]
  }

  /**
   * SIGKILL and SIGTERM count as a stop, as in Docker; only SIGKILL waits for the end. A paused workload gets any other
   * signal when it continues. Errors: workload_exited, workload_paused, workload_without_process.
   */
  async kill(workload: WorkloadName, signal: number): Promise<void> {
    const record = this.#find(workload)
    await this.lifecycle.whenStarted(record)
    if (record.status === "exited") throw workloadExited("kill", record)
    if (signal === SIGKILL) return this.lifecycle.stop(record, { graceMs: 0, crash: true })
    if (signal === SIGTERM)
      return record.process === null ? this.stop(record, { graceMs: 0 }) : this.lifecycle.terminate(record)
    if (signal === SIGCONT && record.paused) throw workloadPaused("signal", record)
    if (record.process === null) throw workloadWithoutProcess("signal", record)
    if (!pidAlive(record.process.pid, record.process.startTime)) throw workloadExited("signal", record)
    kill(record.process.pid, signal)
  }

  /** Errors: workload_exited, workload_paused, workload_without_process. */
  pause(workload: WorkloadName): Promise<void> {
    return this.#inTurn(workload, async (record) => {
      if (this.lifecycle.hasEnded(record)) throw workloadExited("pause", record)
      if (record.paused) throw workloadPaused("pause", record)
      if (record.process === null && record.command.length > 0) throw workloadWithoutProcess("pause", record)
      await this.lifecycle.pause(record)
    })
  }

  /** Errors: workload_not_paused. */
  unpause(workload: WorkloadName): Promise<void> {
    return this.#inTurn(workload, async (record) => {
      if (!record.paused) throw workloadNotPaused(record)
      this.lifecycle.unpause(record)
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

  #isPaused(record: WorkloadRecord): boolean {
    if (record.paused) refreshCommand(this.#options.runDir, record)
    return record.paused === true
  }

  /** Errors: workload_not_found, workload_running (conflict) unless `force`. */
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

  /** Stops and removes the workloads of all tenants. */
  async removeAll(): Promise<void> {
    await Promise.all(Array.from(this.#records.values(), (record) => this.#discard(record)))
  }

  async #discard(record: WorkloadRecord, graceMs = STOP_GRACE_MS): Promise<void> {
    await this.lifecycle.stop(record, { graceMs })
    // A restart may have replaced the record meanwhile.
    const current = this.#records.get(workloadKey(record))
    if (current !== record && current?.id === record.id) return this.#discard(current, graceMs)
    this.lifecycle.forget(record)
    this.#options.taken.forget(record)
  }

  has(workload: WorkloadName): boolean {
    return this.#get(workload) !== undefined
  }

  /** Null if `run` created no workload of that name. Errors: workload_exited. */
  attachTarget(workload: WorkloadName): AttachTarget | null {
    const record = this.#get(workload)
    if (!record) return null
    if (record.status === "exited") throw new OvlError("workload_exited", `workload ${record.name}: it has exited`)
    return { workload: record.name, netns: record.netns, origin: "run" }
  }

  /**
   * What an explicit connect takes from the workload's description: its aliases, labels and routes, no second default route,
   * and on the successor of a secure network the requested addresses that the network has.
   */
  settingsOn(workload: WorkloadName, network: NetworkRecord): Partial<ContainerAttach> {
    const record = this.#get(workload)
    if (!record) return {}
    const lost = lostSecureNetworks(record, this.#options.catalog).find((each) => isNamed(each, network.name))
    // The kernel may lack the route: its network is missing, or a router has deleted it.
    const hasDefault = hasOwnDefaultRoute(record) || this.#options.restoredEndpoints.of(record).some(hasDefaultRoute)
    const routes = routesOn(network, [network], record.routes ?? [])
    const described = { aliases: record.aliases, labels: record.labels, routes, ...(hasDefault && { egress: false }) }
    if (!lost) return described
    const inside = (ip: string | null) => (ip && subnetOfAddress(network.subnets, bareIp(ip)) ? ip : undefined)
    const { ip, ip6, mac } = requestedOn(record, lost)
    return { ...described, ip: inside(ip), ip6: inside(ip6), mac: mac ?? undefined }
  }

  /** Call when the workload was connected to a network or disconnected from one. Ports that it had lost are published. */
  async updateNetworks(workload: WorkloadName, connection?: Connection): Promise<void> {
    const record = this.#get(workload)
    if (!record || record.status === "exited") return
    const { catalog, restoredEndpoints } = this.#options
    describeEndpoints(record, restoredEndpoints.of(record), catalog, connection)
    this.lifecycle.save(record)
    this.#etcFiles.refresh(record)
    if (connection) this.lifecycle.networks.admitSubnets(record)
    await this.lifecycle.networks.repair(record)
    this.lifecycle.restoreNow(record)
  }

  /** Takes a secure network that no longer exists out of the workload's description. False if it has no such one. */
  forgetLostNetwork(workload: WorkloadName, network: string): boolean {
    const record = this.#get(workload)
    if (record?.status !== "running") return false
    const lost = lostSecureNetworks(record, this.#options.catalog).find((each) => isNamed(each, network))
    if (!lost) return false
    setNetworks(
      record,
      record.networks.filter((each) => each !== lost),
    )
    this.lifecycle.save(record)
    this.lifecycle.restoreNow(record)
    return true
  }

  /** Running workloads that are paused, or lack a network, their egress, their ports or a setting. */
  problems(): Problem[] {
    const running = [...this.#records.values()].filter(({ status }) => status === "running")
    return running.flatMap((each) => this.#problemsOf(each).map((problem) => problemOfTenant(problem, each.tenant)))
  }

  #problemsOf(record: WorkloadRecord): Problem[] {
    const { networks, namespaces } = this.lifecycle
    return [
      ...(this.#isPaused(record) ? [pausedProblem(record)] : []),
      ...networks.problems(record),
      ...namespaces.problems(record),
      ...unforwardedRoutes(record, this.#options.catalog),
    ]
  }

  log(workload: WorkloadName): { path: string; isGrowing: () => boolean } {
    const record = this.#find(workload)
    return { path: new WorkloadPaths(this.#options.runDir, record).log, isGrowing: () => record.status === "running" }
  }

  /** Also call it when the saved workloads were loaded. */
  tenantsChanged(): void {
    const { log } = this.#options
    this.removeOfLostTenants().catch((error) => log.error("cannot remove a workload", { why: messageOf(error) }))
  }

  /** The workloads that `removeOfLostTenants` has yet to remove. */
  ofLostTenants(): WorkloadRecord[] {
    return [...this.#records.values()].filter((record) => hasLostTenant(record, this.#options))
  }

  async #removeOfLostTenants(): Promise<void> {
    if (this.ofLostTenants().length === 0 || !(await this.lifecycle.networks.catchUp())) return
    const discard = (record: WorkloadRecord) => {
      const message = "removing a workload: its tenant was removed, or is not this node's any more"
      this.#options.log.warn(message, { workload: localName(record) })
      return this.#discard(record)
    }
    for (const result of await Promise.allSettled(this.ofLostTenants().map(discard)))
      if (result.status === "rejected") throw result.reason
  }

  #updateEtcFiles(update: (record: WorkloadRecord) => void): void {
    try {
      for (const record of this.#records.values()) if (record.status === "running") update(record)
    } catch (error) {
      this.#options.log.warn("cannot update /etc files of workloads", { why: messageOf(error) })
    }
  }

  #recordsOf(tenant: string): WorkloadRecord[] {
    const isOwn = (record: WorkloadRecord) => tenantOf(record) === tenant && !hasLostTenant(record, this.#options)
    return [...this.#records.values()].filter((record) => tenant === ALL_TENANTS || isOwn(record))
  }

  #get(workload: WorkloadName): WorkloadRecord | undefined {
    const record = this.#records.get(workloadKey(workload))
    return record && !hasLostTenant(record, this.#options) ? record : undefined
  }

  /** The name may be an id, or its beginning. */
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
        : "`ovl ps` lists this node's workloads, `ovl endpoint ls` those of every node",
    })
  }
}
