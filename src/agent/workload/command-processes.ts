/**
 * The processes of a workload's command: whether it runs, how it is stopped, and the state that its supervisor reports.
 */
import { type Clock, sleep } from "../../base/clock.ts"
import { STOP_GRACE_MS } from "../../base/limits.ts"
import { withDescendants } from "../../linux/process/descriptors.ts"
import { processesIn } from "../../linux/namespaces.ts"
import {
  isStopped,
  isStoppedByTracer,
  kill,
  parentOf,
  pidAlive,
  processStartTime,
  SIGCONT,
  SIGKILL,
  SIGSTOP,
  SIGTERM,
} from "../../linux/process/process.ts"
import { processesInCgroups } from "./cgroup.ts"
import { type FinalExit, readCommandState, readExit, readFinalExit, type WorkloadRecord } from "./record.ts"
import { killedProblem } from "./workload-errors.ts"
import type { Problem } from "../../model/problem.ts"

/** The supervisor writes the exit file shortly after the command's end. */
const EXIT_FILE_WAIT_MS = 200
const PROCESS_END_WAIT_MS = 2_000
const PAUSE_WAIT_MS = 5_000
/** The pause between two checks of a process doubles up to this limit. */
const POLL_MAX_MS = 10

/** The process that the workload ends with: with a restart policy the supervisor, otherwise the command. */
export function lastProcess(record: WorkloadRecord): WorkloadRecord["process"] {
  return record.supervisor ?? record.process
}

/** Returns the supervisor of a detached command that runs. The record names it only if there is a restart policy. */
export function supervisorOf(record: WorkloadRecord): WorkloadRecord["process"] {
  const parents = commandOf(record).flatMap((pid) => parentOf(pid) ?? [])
  return record.supervisor ?? withStartTimes(parents)[0] ?? null
}

export function stopSignalOf(record: WorkloadRecord): number {
  return record.stopSignal ?? SIGTERM
}

export function isAlive(record: WorkloadRecord): boolean {
  const last = lastProcess(record)
  return last !== null && pidAlive(last.pid, last.startTime)
}

/** Updates the record from the supervisor's state file, the only place where restarts are reported. */
export function refreshCommand(runDir: string, record: WorkloadRecord): void {
  if (record.supervisor === null || record.status === "exited") return
  const state = readCommandState(runDir, record)
  if (state === null) return
  // A paused command can still be killed, and then its restart policy starts another.
  if (record.process?.pid !== state.process?.pid) record.paused = undefined
  record.process = state.process
  // The supervisor may see a killed command before its own SIGTERM, and count a restart that does not come.
  if (!record.stopRequested) record.restartCount = state.restartCount
  record.exitCode = state.last?.exitCode ?? null
  record.reason = state.last?.reason ?? null
}

export class CommandProcesses {
  constructor(
    private readonly runDir: string,
    private readonly clock: Clock,
  ) {}

  /** Sends the stop signal. The restart policy does not start the command again. */
  terminate(record: WorkloadRecord): void {
    refreshCommand(this.runDir, record)
    const last = lastProcess(record)
    if (last === null || !isAlive(record)) return
    // A supervisor that gets SIGTERM sends the stop signal to its command.
    kill(last.pid, record.supervisor ? SIGTERM : stopSignalOf(record))
    // A stopped process gets the signal only when it continues.
    if (record.paused) unpause(record)
    for (const each of [record.process, record.supervisor]) if (each && isStopped(each.pid)) kill(each.pid, SIGCONT)
  }

  /** Sends SIGKILL to every process at once, so that none can react to the end of another. Call `stop` next. */
  crash(record: WorkloadRecord): void {
    refreshCommand(this.runDir, record)
    killProcesses(processesOf(record))
  }

  /**
   * Sends SIGSTOP to the workload's processes, and resolves when they have stopped. A process in a system call stops
   * when the call returns, and is waited for only PAUSE_WAIT_MS.
   */
  async pause(record: WorkloadRecord): Promise<void> {
    const signalled = new Set<number>()
    const runs = (pid: number) => pidAlive(pid) && !isStopped(pid) && !isStoppedByTracer(pid)
    const stopFurther = ({ parentsFirst }: { parentsFirst: boolean }) => {
      // Stopping the workload may have ended its pause meanwhile.
      if (!record.paused) return true
      // A process may fork until it has stopped.
      const haveStopped = ![...signalled].some(runs)
      const processes = processesOf(record)
      const further = processes.filter((pid) => !signalled.has(pid))
      const running = new Set(parentsFirst ? processes.filter(runs) : [])
      for (const pid of further.filter((each) => !running.has(parentOf(each) ?? 0))) {
        kill(pid, SIGSTOP)
        signalled.add(pid)
      }
      return further.length === 0 && (haveStopped || !parentsFirst)
    }
    // A shell that still runs would find its job stopped, and go on with its next command.
    const haveStopped = await this.#waitUntil(() => stopFurther({ parentsFirst: true }), PAUSE_WAIT_MS)
    if (!haveStopped) await this.#waitUntil(() => stopFurther({ parentsFirst: false }), PAUSE_WAIT_MS)
  }

  /**
   * Sends the stop signal, then SIGKILL after the grace period. Resolves when the command has ended, with a warning if
   * a grace period has run out.
   */
  async stop(record: WorkloadRecord, graceMs = record.stopTimeoutMs ?? STOP_GRACE_MS): Promise<Problem[]> {
    const last = lastProcess(record)
    if (last === null) return []
    // After `crash`, the command may be gone before its supervisor has written the exit file.
    if (!isAlive(record)) return this.exit(record).then(() => [])
    // The supervisor still reads the last output after it has written the exit file.
    const hasEnded = () => readExit(this.runDir, record) !== null || !isAlive(record)
    refreshCommand(this.runDir, record)
    // After the command's end, nothing ties a child in another network namespace to the workload.
    const family = withStartTimes(withDescendants(commandOf(record)))
    this.terminate(record)
    const isInTime = await this.#waitUntil(hasEnded, graceMs)
    refreshCommand(this.runDir, record)
    if (!hasEnded() && record.process !== null) kill(record.process.pid, SIGKILL)
    await this.#waitUntil(hasEnded, STOP_GRACE_MS)
    if (!hasEnded()) kill(last.pid, SIGKILL)
    killProcesses(family.flatMap(({ pid, startTime }) => (pidAlive(pid, startTime) ? pid : [])))
    await this.exit(record)
    return isInTime || graceMs === 0 ? [] : [killedProblem(record, stopSignalOf(record), graceMs)]
  }

  /** Resolves when the process has ended, or after PROCESS_END_WAIT_MS. */
  async whenEnded(process: WorkloadRecord["process"]): Promise<void> {
    if (process) await this.#waitUntil(() => !pidAlive(process.pid, process.startTime), PROCESS_END_WAIT_MS)
  }

  /**
   * Resolves with the command's exit, or with null if no supervisor has written the exit file within EXIT_FILE_WAIT_MS.
   */
  async exit(record: WorkloadRecord): Promise<FinalExit | null> {
    await this.#waitUntil(() => readExit(this.runDir, record) !== null, EXIT_FILE_WAIT_MS)
    return readFinalExit(this.runDir, record)
  }

  /** Polls the condition. Resolves with false if it has not become true within `ms`. */
  async #waitUntil(isTrue: () => boolean, ms: number): Promise<boolean> {
    const until = this.clock.monotonic() + ms
    for (let pauseMs = 1; !isTrue(); pauseMs = Math.min(pauseMs * 2, POLL_MAX_MS)) {
      if (this.clock.monotonic() >= until) return false
      await sleep(this.clock, pauseMs)
    }
    return true
  }
}

/**
 * Sends SIGCONT to the workload's processes. Children continue first, so that a shell does not find its job stopped.
 */
export function unpause(record: WorkloadRecord): void {
  for (const pid of processesOf(record).reverse()) kill(pid, SIGCONT)
  record.paused = undefined
}

/**
 * Lists the command, the processes of `exec` and all their descendants, also in other network namespaces. The oldest
 * comes first.
 */
function processesOf(record: WorkloadRecord): number[] {
  const pids = withDescendants([
    ...commandOf(record),
    ...processesIn(record.netns),
    ...processesInCgroups(record.cgroups),
  ])
  const sorted = withStartTimes(pids).sort((a, b) => a.startTime - b.startTime || a.pid - b.pid)
  return sorted.map(({ pid }) => pid)
}

/** The command's pid, if it runs. */
function commandOf({ process }: WorkloadRecord): number[] {
  return process !== null && pidAlive(process.pid, process.startTime) ? [process.pid] : []
}

function withStartTimes(pids: readonly number[]): { pid: number; startTime: number }[] {
  return pids.map((pid) => ({ pid, startTime: processStartTime(pid) ?? 0 }))
}

/** Sends SIGKILL to the processes and to their descendants. */
export function killProcesses(pids: Iterable<number>): void {
  for (const pid of withDescendants(pids)) kill(pid, SIGKILL)
}

/**
 * Kills the workload's supervisor and then the `processes`. In this order, the supervisor cannot start the command
 * again.
 */
export function killAll(record: WorkloadRecord, processes: Iterable<number>): void {
  const { supervisor } = record
  if (supervisor !== null && pidAlive(supervisor.pid, supervisor.startTime)) kill(supervisor.pid, SIGKILL)
  killProcesses(processes)
}
