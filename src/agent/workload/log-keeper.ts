/** Enforces the budget of the logs for supervisors before 0.6, which run on after an upgrade and know no budget. */
import { join } from "node:path"
import { type Clock, Timer } from "../../base/clock.ts"
import { FileReplacements, IN_MODIFY } from "../../linux/files/file-replacements.ts"
import { trimLogs } from "./log-budget.ts"

/** The time from a write to the check. While nothing is written, there is no check. */
const CHECK_DELAY_MS = 1_000

export class LogKeeper {
  readonly #writes: FileReplacements
  readonly #timer: Timer
  #room = 0

  /** Checks at once, so that the daemon's start finds room for its files. */
  constructor(
    private readonly dir: string,
    clock: Clock,
  ) {
    this.#writes = new FileReplacements([join(dir, "*.log")], IN_MODIFY)
    this.#timer = new Timer(clock, () => this.#check())
    this.#check()
  }

  close(): void {
    this.#timer.close()
    this.#writes.close()
  }

  #check(): void {
    const checkSoon = () => this.#timer.set(CHECK_DELAY_MS)
    if (!this.#writes.whenReplaced(checkSoon)) checkSoon()
    this.#room = trimLogs(this.dir, this.#room)
  }
}
