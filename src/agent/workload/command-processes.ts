/**
 * The processes of a workload's command: whether it runs, how it is stopped, and the state that its supervisor reports.
 */
import { type Clock, sleep } from "../../base/clock.ts"
import { STOP_GRACE_MS } from "../../base/limits.ts"
import { processesIn } from "../../linux/namespaces.ts"
import { isStopped, kill, pidAlive, processStartTime, SIGCONT, SIGKILL, SIGSTOP, SIGTERM } from "../../linux/process.ts"
import { processesInCgroups } from "./cgroup.ts"
import { type FinalExit, readCommandState, readExit, readFinalExit, type WorkloadRecord } from "./record.ts"

/** The supervisor writes the exit file shortly after the command's end. */
const EXIT_FILE_WAIT_MS = 200
const PAUSE_WAIT_MS = 1_000
/** The pause between two looks at a process doubles up to this. */
const POLL_MAX_MS = 10

/** The process that the workload ends with: with a restart policy the supervisor, otherwise the command. */
export function lastProcess(record: WorkloadRecord): WorkloadRecord["process"] {
  return record.supervisor ?? record.process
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
  readonly #runDir: string
  readonly #clock: Clock

  constructor(runDir: string, clock: Clock) {
    this.#runDir = runDir
    this.#clock = clock
  }

  /** Sends SIGTERM. The restart policy does not start the command again. */
  terminate(record: WorkloadRecord): void {
    refreshCommand(this.#runDir, record)
    const last = lastProcess(record)
    if (last === null || !isAlive(record)) return
    // A supervisor passes the signal on.
    kill(last.pid, SIGTERM)
    // A stopped process gets SIGTERM only when it continues.
    if (record.paused) unpause(record)
    for (const each of [record.process, record.supervisor]) if (each && isStopped(each.pid)) kill(each.pid, SIGCONT)
  }

  /** Sends SIGKILL to every process at once, so that none can react to the end of another. Call `stop` next. */
  crash(record: WorkloadRecord): void {
    refreshCommand(this.#runDir, record)
    killProcesses(processesOf(record))
  }

  /** Resolves when the processes have stopped, or after PAUSE_WAIT_MS: one in a system call stops when it returns. */
  async pause(record: WorkloadRecord): Promise<void> {
    const signalled = new Set<number>()
    const stopFurther = () => {
      // A process may fork until it has stopped.
      const haveStopped = [...signalled].every((pid) => isStopped(pid) || !pidAlive(pid))
      const further = processesOf(record).filter((pid) => !signalled.has(pid))
      for (const pid of further) {
        kill(pid, SIGSTOP)
        signalled.add(pid)
      }
      return haveStopped && further.length === 0
    }
    // A stop may end the pause meanwhile.
    await this.#waitUntil(() => !record.paused || stopFurther(), PAUSE_WAIT_MS)
  }

  /** Sends SIGTERM, then SIGKILL after the grace period. Resolves when the command has ended. */
  async stop(record: WorkloadRecord, graceMs: number): Promise<void> {
    const last = lastProcess(record)
    if (last === null || !isAlive(record)) return
    // The supervisor still reads the last output after it has written the exit file.
    const hasEnded = () => readExit(this.#runDir, record) !== null || !isAlive(record)
    this.terminate(record)
    await this.#waitUntil(hasEnded, graceMs)
    refreshCommand(this.#runDir, record)
    if (!hasEnded() && record.process !== null) kill(record.process.pid, SIGKILL)
    await this.#waitUntil(hasEnded, STOP_GRACE_MS)
    if (!hasEnded()) kill(last.pid, SIGKILL)
    await this.exit(record)
  }

  /** How the command ended; null if no supervisor has written it within EXIT_FILE_WAIT_MS. */
  async exit(record: WorkloadRecord): Promise<FinalExit | null> {
    await this.#waitUntil(() => readExit(this.#runDir, record) !== null, EXIT_FILE_WAIT_MS)
    return readFinalExit(this.#runDir, record)
  }

  async #waitUntil(isTrue: () => boolean, ms: number): Promise<void> {
    const until = this.#clock.monotonic() + ms
    for (let pauseMs = 1; !isTrue() && this.#clock.monotonic() < until; pauseMs = Math.min(pauseMs * 2, POLL_MAX_MS))
      await sleep(this.#clock, pauseMs)
  }
}

/** Children first, so that a shell does not find its job stopped. */
export function unpause(record: WorkloadRecord): void {
  for (const pid of processesOf(record).reverse()) kill(pid, SIGCONT)
  record.paused = undefined
}

/** The command, its descendants and those of `exec`, oldest first. */
function processesOf({ process, netns, cgroups }: WorkloadRecord): number[] {
  // The command may have moved to another network namespace.
  const command = process !== null && pidAlive(process.pid, process.startTime) ? [process.pid] : []
  const pids = new Set([...command, ...processesIn(netns), ...processesInCgroups(cgroups)])
  const started = [...pids].map((pid) => ({ pid, at: processStartTime(pid) ?? 0 }))
  return started.sort((a, b) => a.at - b.at || a.pid - b.pid).map(({ pid }) => pid)
}

export function killProcesses(pids: Iterable<number>): void {
  for (const pid of pids) kill(pid, SIGKILL)
}

/** Kills the supervisor first, so that it does not start the command again. */
export function killAll(record: WorkloadRecord, members: Iterable<number>): void {
  const { supervisor } = record
  if (supervisor !== null && pidAlive(supervisor.pid, supervisor.startTime)) kill(supervisor.pid, SIGKILL)
  killProcesses(members)
}
