/** Runs tasks with the same key one after another. A task that fails does not stop the following tasks. */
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

  /** Waits for the key's earlier tasks. Later tasks wait until the returned function is called. */
  lock(key: string): Promise<() => void> {
    return new Promise((locked) => this.run(key, () => new Promise<void>(locked)))
  }
}

/** Runs at most one task for each key. A caller whose key already has a running task gets that task's result. */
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
