/** Work that runs once at a time, and is repeated until it is done. */
import { type Clock, Timer } from "./clock.ts"

export type JobResult = "done" | "again"

export class Job {
  readonly #clock: Clock
  readonly #retryMs: number
  readonly #task: () => Promise<JobResult>
  readonly #timer: Timer
  /** When the timer fires, on the monotonic clock. */
  #dueAt = 0
  /** The timer has fired during the run in progress. */
  #isOverdue = false
  #running: Promise<void> | null = null
  /** Shared by the calls of `run` during the run in progress. */
  #next: PromiseWithResolvers<void> | null = null

  /** A task that returns "again", or rejects, runs again after `retryMs`. */
  constructor(clock: Clock, retryMs: number, task: () => Promise<JobResult>) {
    this.#clock = clock
    this.#retryMs = retryMs
    this.#task = task
    this.#timer = new Timer(clock, () => {
      if (this.#running) this.#isOverdue = true
      else void this.run()
    })
  }

  /** The run in progress. It may have begun before the caller's change. */
  get running(): Promise<void> | null {
    return this.#running
  }

  /** A long task checks this between its steps. */
  get isClosed(): boolean {
    return this.#timer.isClosed
  }

  /** Asks for a run after `delayMs`, never in this turn of the event loop. Any run that begins earlier counts as it. */
  request(delayMs = 0): void {
    const dueAt = this.#clock.monotonic() + delayMs
    if (this.#timer.isPending && this.#dueAt <= dueAt) return
    this.#dueAt = dueAt
    this.#timer.set(delayMs)
  }

  /** Settles like a run that begins with this call, or right after the one in progress. */
  run(): Promise<void> {
    this.#next ??= Promise.withResolvers()
    const next = this.#next
    if (!this.#running) this.#begin(next)
    return next.promise
  }

  /** Ends requests and retries. `run` still works, for callers that wait for it. */
  close(): void {
    this.#timer.close()
  }

  #begin({ promise, resolve, reject }: PromiseWithResolvers<void>): void {
    this.#running = promise
    this.#next = null
    this.#isOverdue = false
    this.#timer.cancel()
    Promise.try(this.#task).then(
      (result) => {
        resolve()
        this.#end(result)
      },
      (error) => {
        reject(error)
        this.#end("again")
      },
    )
  }

  #end(result: JobResult): void {
    this.#running = null
    if (result === "again") this.request(this.#retryMs)
    if (this.#next || (this.#isOverdue && !this.isClosed)) void this.run()
  }
}
