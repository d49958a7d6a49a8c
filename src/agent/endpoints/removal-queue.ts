/**
 * Batches the removal of endpoints: those that are requested during one call go into the next. The kernel waits once
 * per call and namespace when links are deleted, so removing a thousand together costs little more than ten. If one
 * call cannot take all, endpoints of one network stay together.
 */
import type { Clock } from "../../base/clock.ts"
import { ENDPOINTS_PER_CALL_MAX } from "../../base/limits.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"

/** Pause between two calls, in which further removals are collected. */
const REMOVALS_GATHER_MS = 3

interface Waiting {
  endpoints: readonly EndpointRecord[]
  resolve: () => void
  reject: (error: unknown) => void
}

export class RemovalQueue {
  readonly #clock: Clock
  /** One call; its error rejects all removals in it. */
  readonly #remove: (endpoints: EndpointRecord[]) => Promise<void>
  #waiting: Waiting[] = []
  #running = false

  constructor(clock: Clock, remove: (endpoints: EndpointRecord[]) => Promise<void>) {
    this.#clock = clock
    this.#remove = remove
  }

  /** Resolves when the call with these endpoints has finished. */
  add(endpoints: readonly EndpointRecord[]): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#waiting.push({ endpoints, resolve, reject })
      if (!this.#running) void this.#run()
    })
  }

  async #run(): Promise<void> {
    this.#running = true
    while (this.#waiting.length > 0) {
      const batch = this.#next()
      const endpoints = batch.flatMap((each) => each.endpoints)
      await this.#remove(endpoints).then(
        () => settle(batch, ({ resolve }) => resolve()),
        (error) => settle(batch, ({ reject }) => reject(error)),
      )
      // Callers that just got their answer may have further removals.
      await new Promise<void>((resolve) => this.#clock.after(REMOVALS_GATHER_MS, resolve))
    }
    this.#running = false
  }

  /**
   * As many as fit into one call, oldest first, then others of the same network. Endpoints of one caller stay together.
   */
  #next(): Waiting[] {
    const byNetwork = Map.groupBy(this.#waiting, ({ endpoints }) => endpoints[0]?.networkId)
    const next: Waiting[] = []
    let size = 0
    for (const one of [...byNetwork.values()].flat()) {
      size += one.endpoints.length
      if (next.length > 0 && size > ENDPOINTS_PER_CALL_MAX) break
      next.push(one)
    }
    const taken = new Set(next)
    this.#waiting = this.#waiting.filter((one) => !taken.has(one))
    return next
  }
}

function settle(waiting: readonly Waiting[], answer: (one: Waiting) => void): void {
  for (const one of waiting) answer(one)
}
