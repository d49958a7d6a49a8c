/** Reports once that Docker refuses a call which the plugin needs, as an authorization plugin or a proxy may make it do. */
import { asOvlError } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

const HINT = "remove the cause in Docker; ovl tries again by itself. With `--docker off`, ovl does not use Docker"

export class ApiRefusal {
  #message: string | null = null

  constructor(private readonly log: Log) {}

  /** Whether Docker currently refuses an API call. While it does, the plugin retries at longer intervals. */
  get isActive(): boolean {
    return this.#message !== null
  }

  /**
   * Records the error of a failed call, of any kind. An object that Docker has just removed does not count as a
   * refusal.
   */
  failed(error: unknown): void {
    const { code, kind, message } = asOvlError(error)
    const isRefusal = code === "docker_refused" && kind !== "not_found"
    if (isRefusal && message !== this.#message) this.log.warn("Docker refuses a call of ovl", { why: message })
    this.#message = isRefusal ? message : null
  }

  succeeded(): void {
    this.#message = null
  }

  problems(): Problem[] {
    return this.#message === null ? [] : [newProblem("docker_refused", { message: this.#message, hint: HINT })]
  }
}
