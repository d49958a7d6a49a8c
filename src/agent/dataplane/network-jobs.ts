/** Work on the tables of a network that goes on in the background if it takes more than a slice. A network has one job at a time. */
import { runInBackground, slowCall, type SlowCall, type Steps } from "../../base/steps.ts"

interface Running {
  steps: Steps<unknown>
  purpose: string
  /** With the error of the steps, if any. */
  ended: Promise<Failure | null>
}

export interface Failure {
  error: unknown
}

export interface NetworkJobsOptions {
  /** A job is outdated if this text is no longer what it was at its start. */
  purposeOf: (id: string) => string
  /** Called for each job that has ended in the background. It may start the next one, and must not throw. */
  onEnd: (id: string, failure: Failure | null) => void
}

export class NetworkJobs {
  /** By the id of the network. */
  readonly #running = new Map<string, Running>()

  constructor(private readonly options: NetworkJobsOptions) {}

  get isIdle(): boolean {
    return this.#running.size === 0
  }

  has(id: string): boolean {
    return this.#running.has(id)
  }

  /** Runs the first slice, and throws what that throws. */
  start(id: string, steps: Steps<unknown>): void {
    const first = steps.next()
    if (first.done) return
    const ended = runInBackground(this.#continue(steps, first.value)).then((failure) => {
      if (this.#running.get(id)?.steps !== steps) return null
      this.#running.delete(id)
      this.options.onEnd(id, failure)
      return failure
    })
    this.#running.set(id, { steps, ended, purpose: this.options.purposeOf(id) })
  }

  *#continue(steps: Steps<unknown>, pause: SlowCall<unknown>): Steps<Failure | null> {
    try {
      yield* slowCall(pause)
      yield* steps
      return null
    } catch (error) {
      return { error }
    }
  }

  /**
   * Resolves after the running jobs of these networks, and those that `onEnd` starts for what has changed meanwhile. Further
   * ones are not awaited, so that later changes cannot hold it up for ever.
   */
  async ended(ids: readonly string[] = [...this.#running.keys()]): Promise<Failure | null> {
    const ofNetwork = async (id: string) => (await this.#running.get(id)?.ended) ?? this.#running.get(id)?.ended
    return (await Promise.all(ids.map(ofNetwork))).find((failure) => failure) ?? null
  }

  /** The job runs no further slice, and `onEnd` is not called. */
  cancel(id: string): void {
    this.#running.get(id)?.steps.return(undefined)
    this.#running.delete(id)
  }

  /** Returns the ids of their networks. */
  cancelOutdated(): string[] {
    const ids = [...this.#running]
      .filter(([id, { purpose }]) => purpose !== this.options.purposeOf(id))
      .map(([id]) => id)
    for (const id of ids) this.cancel(id)
    return ids
  }

  close(): void {
    for (const id of this.#running.keys()) this.cancel(id)
  }
}
