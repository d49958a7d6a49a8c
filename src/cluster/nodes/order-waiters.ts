/** Long polls of nodes for orders at the leader, so that a ping, trace or capture starts on all nodes at once. */
import type { Clock } from "../../base/clock.ts"

/**
 * Half the call limit of one connection, since a follower forwards all its clients' calls over one. Further nodes
 * receive their orders in heartbeat responses.
 */
export const ORDER_WAITERS_MAX = 2_048

export class OrderWaiters {
  readonly #clock: Clock
  /** Callbacks that end a wait, by node id. */
  readonly #waiting = new Map<string, (again: boolean) => void>()
  /** Nodes that got an order between two waits. */
  readonly #missed = new Set<string>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Resolves when the node has a new order, or after `waitMs`. False: the node should not wait again at once. */
  wait(nodeId: string, waitMs: number): Promise<boolean> {
    this.#waiting.get(nodeId)?.(false)
    if (this.#missed.delete(nodeId)) return Promise.resolve(true)
    if (this.#waiting.size >= ORDER_WAITERS_MAX) return Promise.resolve(false)
    return new Promise((resolve) => {
      const end = (again: boolean) => {
        cancel()
        this.#waiting.delete(nodeId)
        resolve(again)
      }
      const cancel = this.#clock.after(waitMs, () => end(true))
      this.#waiting.set(nodeId, end)
    })
  }

  /** Call after these nodes were given an order. */
  wake(nodeIds: Iterable<string>): void {
    for (const nodeId of nodeIds) {
      const end = this.#waiting.get(nodeId)
      if (end) end(true)
      else if (this.#missed.size < ORDER_WAITERS_MAX) this.#missed.add(nodeId)
    }
  }

  /** Call when this server no longer leads. */
  releaseAll(): void {
    for (const end of [...this.#waiting.values()]) end(false)
    this.#missed.clear()
  }
}
