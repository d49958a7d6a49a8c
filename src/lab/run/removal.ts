/** Removes the lab of `ovl lab run`, however that process ends. */
import { asOvlError, nullIfNotFound } from "../../base/errors.ts"
import { execProgram } from "../../linux/process/exec.ts"
import { close, pipe } from "../../linux/libc.ts"
import { kill, parentOf, SIGKILL } from "../../linux/process/process.ts"
import { selfCommand } from "../../linux/process/self-command.ts"
import { labDown } from "../down.ts"
import { killProcesses } from "../host/processes.ts"
import { LabPaths, listLabNames, RUN_NAMESPACE } from "../paths.ts"
import { entryLocks, runEntered } from "../user/entry.ts"
import { isUserLab } from "../user/keeper-record.ts"
import { isAbandoned } from "./run-record.ts"

const REMOVE_WORD = "__lab-remove"
/** How long the removal waits for a command in another terminal that has locked the lab, such as `lab verify`. */
const BUSY_WAIT_MS = 120_000
const BUSY_POLL_MS = 100

/**
 * A shell in a session of its own that removes the lab when this process ends. The shell waits for the end of a pipe,
 * which the kernel also closes after SIGKILL. Create the watchdog before any part of the lab.
 */
export class Watchdog {
  readonly #lab: string
  readonly #env = { PATH: process.env.PATH ?? "" }
  readonly #shell: Bun.Subprocess
  readonly #pipe: number

  constructor(lab: string) {
    const { reader, writer } = pipe()
    const argv = ["/bin/sh", "-c", 'read -r _; exec "$@"', "sh", ...selfCommand([REMOVE_WORD, lab])]
    this.#shell = Bun.spawn(argv, { stdio: [reader, "ignore", "ignore"], cwd: "/", env: this.#env, detached: true })
    this.#lab = lab
    this.#pipe = writer
    close(reader)
  }

  /** Removes the lab in this process, and ends the watchdog. It throws the errors of `labDown`. */
  async removeLab(): Promise<void> {
    await removeLabOfRun(this.#lab)
    this.#shell.kill("SIGKILL")
    await this.#shell.exited
  }

  /**
   * Replaces this process by one that removes the lab and exits with `status`. execve(2) ends the steps of a start that
   * are still in progress, and releases their locks.
   */
  abort(status: number): never {
    const [program, ...args] = selfCommand([REMOVE_WORD, this.#lab, String(status), String(this.#shell.pid)])
    return execProgram([program!, ...args], this.#env, [], [this.#pipe, ...entryLocks()])
  }
}

/** Runs `ovl __lab-remove LAB [STATUS WATCHDOG-PID]`. */
export function runRemoval([lab = "", status = "0", watchdog]: string[]): Promise<number> {
  const remove = async () => {
    await removeLabOfRun(lab)
    if (watchdog && parentOf(Number(watchdog)) === process.pid) kill(Number(watchdog), SIGKILL)
    return Number(status)
  }
  return isUserLab() ? runEntered("/", remove) : remove()
}

/** Removes the lab, and the labs of earlier runs that have ended together with their watchdog, as in a reboot. */
async function removeLabOfRun(lab: string): Promise<void> {
  // The command's processes end first, because a lab command among them may hold the lab's lock.
  await killProcesses(new LabPaths(lab), [RUN_NAMESPACE])
  await removeWhenFree(lab)
  const abandoned = listLabNames().filter((name) => isAbandoned(new LabPaths(name)))
  // Another process may be removing such a lab, and this run's exit status must not depend on that.
  await Promise.allSettled(abandoned.map((name) => labDown(name, () => {})))
}

async function removeWhenFree(lab: string): Promise<void> {
  const until = performance.now() + BUSY_WAIT_MS
  for (;;) {
    try {
      await labDown(lab, () => {}).catch(nullIfNotFound)
      return
    } catch (error) {
      if (asOvlError(error).code !== "lab_busy" || performance.now() > until) throw error
      await Bun.sleep(BUSY_POLL_MS)
    }
  }
}
