/**
 * Keeps one supervisor started ahead, with the `ovl __enter` that becomes its command. The start of each of these two
 * processes takes as long as an attach.
 */
import { Timer, waitAtMost } from "../../base/clock.ts"
import { messageOf } from "../../base/errors.ts"
import { HELPER_MEMORY } from "../../base/runtime-memory.ts"
import { isOwnProgramInstalled, selfCommand } from "../../linux/process/self-command.ts"
import type { AgentContext } from "../components.ts"
import { dismiss, isWaiting, WAIT_ARGUMENT, type WaitingProcess } from "./handover.ts"

/** An unused spare ends after this time, and returns its memory. */
export const SPARE_SUPERVISOR_KEPT_MS = 60_000
/**
 * The next spare starts this long after a command, so that the command and the caller's answer get the processor first.
 */
const PREPARE_DELAY_MS = 10
/** Time for a dismissed spare to exit, before it is killed. */
const EXIT_WAIT_MS = 2_000

/** A supervisor's process, which reports the start of its command on standard output. */
export type SupervisorProcess = WaitingProcess & Pick<Bun.Subprocess<"pipe", "pipe">, "stdout" | "unref">

export interface SpareSupervisorOptions extends Pick<AgentContext, "clock" | "log"> {
  /** Tests replace the supervisor's process with this function. */
  spawn?: () => SupervisorProcess
}

export class SpareSupervisor {
  readonly #options: Required<SpareSupervisorOptions>
  readonly #preparation: Timer
  readonly #expiry: Timer
  #spare: SupervisorProcess | null = null
  #dismissed: Promise<unknown> = Promise.resolve()

  constructor({ clock, log, spawn = spawnWaiting }: SpareSupervisorOptions) {
    this.#options = { clock, log, spawn }
    this.#preparation = new Timer(clock, () => this.prepare())
    this.#expiry = new Timer(clock, () => this.#dismiss())
  }

  /**
   * Starts a spare supervisor unless one is waiting. No spare is started from a replaced executable, whose version may
   * not know how to wait.
   */
  prepare(): void {
    const { spawn, log } = this.#options
    if (this.#expiry.isClosed || !isOwnProgramInstalled()) return
    try {
      if (this.#spare === null || !isWaiting(this.#spare)) this.#spare = spawn()
      this.#expiry.set(SPARE_SUPERVISOR_KEPT_MS)
    } catch (error) {
      log.warn("cannot start a spare supervisor", { why: messageOf(error) })
    }
  }

  /** Starts a spare supervisor for the next `run`, after this call's answer was sent. */
  prepareNext(): void {
    this.#preparation.setUnlessPending(PREPARE_DELAY_MS)
  }

  /**
   * Hands out the spare supervisor, or null if none is waiting. After an upgrade of the executable, a new workload gets
   * a supervisor of the new version.
   */
  take(): SupervisorProcess | null {
    if (!isOwnProgramInstalled()) this.#dismiss()
    const spare = this.#spare
    this.#spare = null
    this.#expiry.cancel()
    return spare !== null && isWaiting(spare) ? spare : null
  }

  /** Resolves when no spare is left. */
  async close(): Promise<void> {
    this.#preparation.close()
    this.#expiry.close()
    this.#dismiss()
    await this.#dismissed
  }

  #dismiss(): void {
    const spare = this.#spare
    if (spare === null) return
    this.#spare = null
    const ended = waitAtMost(this.#options.clock, EXIT_WAIT_MS, dismiss(spare)).then(() => spare.kill("SIGKILL"))
    this.#dismissed = this.#dismissed.then(() => ended)
  }
}

function spawnWaiting(): SupervisorProcess {
  const argv = selfCommand(["__supervise", WAIT_ARGUMENT])
  const env = { ...process.env, ...HELPER_MEMORY }
  return Bun.spawn(argv, { stdio: ["pipe", "pipe", "ignore"], cwd: "/", env, detached: true })
}
