/**
 * Work that includes slow calls, such as a child process or a long dump. It is written once, as a generator, and runs in
 * the background in a daemon, or blocking where nothing else waits. A generator does nothing until it is run.
 */

export interface SlowCall<T> {
  blocking(): T
  background(): Promise<T>
}

export type Steps<T> = Generator<SlowCall<unknown>, T, unknown>

export function* slowCall<T>(call: SlowCall<T>): Steps<T> {
  return (yield call) as T
}

/** Steps without a slow call, for an interface whose other implementations have some. */
// biome-ignore lint/correctness/useYield: there is nothing to wait for
export function* atOnce<T>(run: () => T): Steps<T> {
  return run()
}

export function runBlocking<T>(steps: Steps<T>): T {
  for (let step = steps.next(); ; ) {
    if (step.done) return step.value
    let result: unknown
    try {
      result = step.value.blocking()
    } catch (error) {
      step = steps.throw(error)
      continue
    }
    step = steps.next(result)
  }
}

/** Runs synchronously up to the first slow call. */
export function runInBackground<T>(steps: Steps<T>): Promise<T> {
  const { promise, resolve, reject } = Promise.withResolvers<T>()
  const resume = (advance: () => IteratorResult<SlowCall<unknown>, T>): void => {
    try {
      const step = advance()
      if (step.done) return resolve(step.value)
      Promise.try(() => step.value.background()).then(
        (result) => resume(() => steps.next(result)),
        (error) => resume(() => steps.throw(error)),
      )
    } catch (error) {
      reject(error)
    }
  }
  resume(() => steps.next())
  return promise
}

/** Runs a job in the background, one run at a time. Requests during a run share the next one. */
export class SerialJob<T> {
  readonly #job: () => Steps<T>
  #current: Promise<T> | null = null
  #next: PromiseWithResolvers<T> | null = null

  /** `job` must not throw. */
  constructor(job: () => Steps<T>) {
    this.#job = job
  }

  /** The last run that is requested and has not ended; null if the job is idle. */
  get pending(): Promise<T> | null {
    return this.#next?.promise ?? this.#current
  }

  /** Resolves with a run that starts now or later. One without slow calls has ended when this returns. */
  request(): Promise<T> {
    const run = this.#next ?? Promise.withResolvers<T>()
    this.#next = run
    if (this.#current === null) void runInBackground(this.#runAll())
    return run.promise
  }

  *#runAll(): Steps<void> {
    for (let run = this.#next; run !== null; run = this.#next) {
      this.#next = null
      this.#current = run.promise
      run.resolve(yield* this.#job())
    }
    this.#current = null
  }
}
