/**
 * Rounds of probes or pings that other nodes have requested through the leader. The leader repeats a request until it has
 * the report, so a round that is in progress is not started again.
 */
export class RequestedRounds {
  readonly #running = new Set<string>()
  readonly #max: number

  /** `max`: rounds at the same time; further ones start when the request is repeated. */
  constructor(max: number) {
    this.#max = max
  }

  /** `run` must not reject. */
  start(requester: string, round: string, run: () => Promise<void>): void {
    const key = `${requester} ${round}`
    if (this.#running.has(key) || this.#running.size >= this.#max) return
    this.#running.add(key)
    void run().finally(() => this.#running.delete(key))
  }
}
