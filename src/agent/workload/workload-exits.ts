/** Notices the end of a workload's command, and releases the workload's processes, endpoints, namespace and control groups. */
import { sleep } from "../../base/clock.ts"
import { asOvlError } from "../../base/errors.ts"
import { processesInSlices } from "../../linux/namespaces.ts"
import { watchExit } from "../../linux/process/process.ts"
import { localName } from "../../model/workloads/workload-name.ts"
import { processesInCgroups, removeCgroups } from "./cgroup.ts"
import { CommandProcesses, killProcesses, lastProcess, refreshCommand } from "./command-processes.ts"
import { followNetworks } from "./network-references.ts"
import { type FinalExit, readExit, saveRecord, type WorkloadRecord } from "./record.ts"
import type { WorkloadNamespaces } from "./workload-namespace.ts"
import type { WorkloadOptions } from "./workload-options.ts"
import type { WorkloadTable } from "./workload-table.ts"

/** Delay before the end of a workload is processed again, after a failure such as no server. */
const END_RETRY_MS = 2_000
/** Tries to remove the control groups of killed processes, and the pause between two. */
const CGROUP_TRIES_MAX = 100
const CGROUP_RETRY_MS = 10

export class WorkloadExits {
  readonly processes: CommandProcesses
  readonly #cancels = new Set<() => void>()
  /** Cancels the pending retry of each workload whose end has failed. */
  readonly #retries = new Map<WorkloadRecord, () => void>()

  constructor(
    private readonly options: WorkloadOptions,
    private readonly table: WorkloadTable,
    private readonly namespaces: WorkloadNamespaces,
    private readonly onSupervisorKilled: (record: WorkloadRecord) => void,
  ) {
    this.processes = new CommandProcesses(options.runDir, options.clock)
  }

  close(): void {
    for (const cancel of [...this.#cancels, ...this.#retries.values()]) cancel()
  }

  /** Ends the workload when its process ends, also if another process is its parent. */
  watch(record: WorkloadRecord): void {
    const watched = lastProcess(record)
    if (!watched) return
    const cancel = watchExit(watched.pid, () => {
      this.#cancels.delete(cancel)
      // The pid changes when a foreground `run` hands over to the command.
      if (lastProcess(record) === watched) void this.afterExit(record)
    })
    this.#cancels.add(cancel)
  }

  /** Ends a workload whose process is gone. The supervisor or caller may report the same end. Never rejects. */
  async afterExit(record: WorkloadRecord): Promise<void> {
    const { runDir } = this.options
    try {
      const exit = record.foreground ? readExit(runDir, record) : await this.processes.exit(record)
      if (exit === null && record.supervisor !== null && !record.stopRequested) this.onSupervisorKilled(record)
      else await this.end(record, "commandEnded", exit)
    } catch (error) {
      this.#retryLater(record, error)
    }
  }

  #retryLater(record: WorkloadRecord, error: unknown): void {
    if (this.#retries.has(record)) return
    const { clock, log } = this.options
    log.warn("cannot end a workload, will retry", { workload: localName(record), why: asOvlError(error).message })
    const retry = () => {
      this.#retries.delete(record)
      void this.afterExit(record)
    }
    this.#retries.set(record, clock.after(END_RETRY_MS, retry))
  }

  /**
   * Ends the workload, if its phase accepts the event. Callers at the same time share one end and its failure. A failed
   * end is retried, because nothing else takes a workload out of the phase `stopping`.
   */
  async end(record: WorkloadRecord, event: "end" | "commandEnded", exit: FinalExit | null): Promise<void> {
    const state = this.table.stateOf(record)
    if (state.is("ending")) return state.result("end")
    if (!state.on(event)) return
    const release = this.#release(record, exit).catch((error) => {
      if (state.on("endFailed")) this.#retryLater(record, error)
      throw error
    })
    await state.run("end", release)
  }

  async #release(record: WorkloadRecord, exit: FinalExit | null): Promise<void> {
    const { runDir, endpoints, restoredEndpoints, clusterState, clock } = this.options
    // The supervisor may have restarted the command since the record was last read.
    refreshCommand(runDir, record)
    followNetworks(record, restoredEndpoints.of(record), clusterState)
    await killLeftovers(record)
    await endpoints.withdrawWorkload(record)
    this.namespaces.delete(record)
    // A connect or a restore may have added an endpoint meanwhile. Later ones fail, as the namespace is gone.
    await endpoints.withdrawWorkload(record)
    // Killed processes take a moment to leave their groups.
    for (let tries = 1; !removeCgroups(record.cgroups) && tries < CGROUP_TRIES_MAX; tries++)
      await sleep(clock, CGROUP_RETRY_MS)
    this.table.stateOf(record).on("exit")
    Object.assign(record, { process: null, supervisor: null, paused: undefined, cgroups: [] })
    record.exitCode = exit?.exitCode ?? null
    record.reason = exit?.reason ?? null
    for (const reference of record.networks) reference.rejoined = undefined
    if (record.foreground) this.table.forget(record)
    else {
      saveRecord(runDir, record)
      this.table.saved.save(record, record.stopRequested ? "stopped" : "exited")
    }
    this.emitExit(record, exit)
  }

  emitExit(record: WorkloadRecord, exit: FinalExit | null): void {
    const statusText =
      exit?.exitCode == null ? "" : ` with status ${exit.exitCode}${exit.reason === "oom" ? ": out of memory" : ""}`
    this.table.emit("workload_exited", record, `ended${statusText}`)
  }
}

/** Kills the background processes of a command that has ended, as a container runtime does. */
export async function killLeftovers({ cgroups, netns }: WorkloadRecord): Promise<void> {
  killProcesses(processesInCgroups(cgroups))
  for await (const pids of processesInSlices(netns)) killProcesses(pids)
}
