/** Restores the files of the run directory that another program deletes while the daemon runs. */
import { existsSync } from "node:fs"
import { aligned, Timer } from "../../base/clock.ts"
import { messageOf, OvlError } from "../../base/errors.ts"
import { FileReplacements } from "../../linux/files/file-replacements.ts"
import type { AgentContext } from "../components.ts"
import { type DaemonLock, dataDirFile, pidFile, prepareRunDir, recordDataDir, workloadsDir } from "./run-dir.ts"

/** The time from a change in the directory to the check, in which a cleaner can finish. */
const SETTLE_MS = 200
/** The time between two checks without a notification, which a moved directory or a new mount over it does not cause. */
const CHECK_INTERVAL_MS = 60_000
/** The time between two checks while the directory cannot be watched, or a file cannot be restored. */
const RETRY_MS = 2_000

/** Writes a component's files in the run directory again, if they are missing. Returns their paths. */
export type RestoreFiles = () => string[] | Promise<string[]>

export interface RunDirKeeperOptions extends Pick<AgentContext, "runDir" | "dataDir" | "clock" | "log"> {
  lock: DaemonLock
  /** Restore the state that `ovl down` and the next daemon need. They are also called when the daemon stops. */
  state: readonly RestoreFiles[]
  /** Restores the API's socket. It is called last, because the socket tells commands that the daemon is ready. */
  socket: RestoreFiles
}

export class RunDirKeeper {
  readonly #timer: Timer
  readonly #changes: FileReplacements
  #checking: Promise<void> | null = null
  #hasFailed = false

  constructor(private readonly options: RunDirKeeperOptions) {
    this.#changes = new FileReplacements([pidFile(options.runDir)])
    this.#timer = new Timer(options.clock, () => {
      this.#checking = this.#check()
    })
  }

  start(): void {
    this.#timer.set(SETTLE_MS)
  }

  async close(): Promise<void> {
    this.#timer.close()
    this.#changes.close()
    if (this.#checking === null) return
    await this.#checking
    await this.#restore(this.options.state)
  }

  async #check(): Promise<void> {
    const { clock, state, socket } = this.options
    // The watch begins first, so that a deletion during the check is not missed.
    let hasChanged = false
    const isWatched = this.#changes.whenReplaced(() => {
      hasChanged = true
      this.#timer.set(SETTLE_MS)
    })
    await this.#restore([...state, socket])
    if (!hasChanged) this.#timer.set(aligned(clock, isWatched && !this.#hasFailed ? CHECK_INTERVAL_MS : RETRY_MS))
  }

  /** Runs each step, also after a failure, unless another daemon has the directory. A lasting failure is logged once. */
  async #restore(steps: readonly RestoreFiles[]): Promise<void> {
    const { log, runDir } = this.options
    const restored: string[] = []
    const failures: string[] = []
    for (const step of [() => this.#restoreOwnFiles(), ...steps]) {
      try {
        restored.push(...(await step()))
      } catch (error) {
        failures.push(messageOf(error))
        if (error instanceof OvlError && error.code === "daemon_running") break
      }
    }
    if (restored.length > 0)
      log.warn("restored deleted files of the run directory", { count: restored.length, first: restored[0] })
    if (failures.length > 0 && !this.#hasFailed)
      log.error("cannot restore the run directory, will retry", { runDir, why: failures[0] })
    this.#hasFailed = failures.length > 0
  }

  #restoreOwnFiles(): string[] {
    const { runDir, dataDir, lock } = this.options
    if (!existsSync(workloadsDir(runDir))) prepareRunDir(runDir)
    const restored = lock.restore() ? [pidFile(runDir)] : []
    if (existsSync(dataDirFile(runDir))) return restored
    recordDataDir(runDir, dataDir)
    return [...restored, dataDirFile(runDir)]
  }
}
