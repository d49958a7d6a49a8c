/** Runs tasks with the same key one after another, also after a failure. */
export class KeyedQueue {
  readonly #last = new Map<string, Promise<unknown>>()

  run<T>(key: string, task: () => Promise<T>): Promise<T> {
    const result = (this.#last.get(key) ?? Promise.resolve()).then(task)
    const settled = result.catch(() => {})
    this.#last.set(key, settled)
    void settled.then(() => {
      if (this.#last.get(key) === settled) this.#last.delete(key)
    })
    return result
  }
}

/** Returns a function that runs `task`, one run at a time. Calls during a run share the next one. */
export function coalesced<T>(task: () => Promise<T>): () => Promise<T> {
  const queue = new KeyedQueue()
  let next: Promise<T> | null = null
  const start = () => {
    next = null
    return task()
  }
  return () => {
    next ??= queue.run("", start)
    return next
  }
}

/** Callers with the same key share the task that is running. */
export class SharedTasks<T> {
  readonly #running = new Map<string, Promise<T>>()

  get size(): number {
    return this.#running.size
  }

  run(key: string, task: () => Promise<T>): Promise<T> {
    const result = this.#running.get(key) ?? task().finally(() => this.#running.delete(key))
    this.#running.set(key, result)
    return result
  }
}
