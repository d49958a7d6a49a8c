/**
 * `Steps` describe work that includes slow calls, such as a child process or a long netlink dump. The work is written
 * once, as a generator. A daemon runs it in the background, and a command that has nothing else to do runs it blocking.
 * A generator does nothing until it is run.
 */

export interface SlowCall<T> {
  blocking(): T
  background(): Promise<T>
}

export type Steps<T> = Generator<SlowCall<unknown>, T, unknown>

export function* slowCall<T>(call: SlowCall<T>): Steps<T> {
  return (yield call) as T
}

/** Pauses the steps until the promise has settled. Steps that do this can run only in the background. */
export function waitFor<T>(promise: Promise<T>): Steps<T> {
  const blocking = () => {
    throw new Error("steps that wait for a promise cannot run blocking")
  }
  return slowCall({ blocking, background: () => promise })
}

/**
 * Wraps a synchronous function as steps without a slow call, for an interface whose other implementations have slow
 * calls.
 */
// biome-ignore lint/correctness/useYield: there is nothing to wait for
export function* atOnce<T>(run: () => T): Steps<T> {
  return run()
}

export function runBlocking<T>(steps: Steps<T>): T {
  for (let step = steps.next(); ;) {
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

/** Runs the steps without blocking on their slow calls. The steps run synchronously up to the first slow call. */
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
