/**
 * The processes of a workload's command: whether it runs, how it is stopped, and the state that its supervisor reports.
 */
import { type Clock, sleep } from "../../base/clock.ts"
import { STOP_GRACE_MS } from "../../base/limits.ts"
import { isStopped, kill, pidAlive, SIGCONT, SIGKILL, SIGTERM } from "../../linux/process.ts"
import { type FinalExit, readCommandState, readExit, readFinalExit, type WorkloadRecord } from "./record.ts"

/** The supervisor writes the exit file shortly after the command's end. */
const EXIT_FILE_WAIT_MS = 200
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
  record.process = state.process
  record.restartCount = state.restartCount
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

  /** Sends SIGTERM, then SIGKILL after the grace period. Resolves when the command has ended. */
  async stop(record: WorkloadRecord, graceMs: number): Promise<void> {
    const last = lastProcess(record)
    if (last === null || !isAlive(record)) return
    // The supervisor still reads the last output after it has written the exit file.
    const hasEnded = () => readExit(this.#runDir, record) !== null || !isAlive(record)
    // A supervisor passes the signal on, and does not start the command again.
    kill(last.pid, SIGTERM)
    // A stopped process gets SIGTERM only when it continues.
    if (isStopped(last.pid)) kill(last.pid, SIGCONT)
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

export function killProcesses(pids: Iterable<number>): void {
  for (const pid of pids) kill(pid, SIGKILL)
}

/** Kills the supervisor first, so that it does not start the command again. */
export function killAll(record: WorkloadRecord, members: Iterable<number>): void {
  const { supervisor } = record
  if (supervisor !== null && pidAlive(supervisor.pid, supervisor.startTime)) kill(supervisor.pid, SIGKILL)
  killProcesses(members)
}
