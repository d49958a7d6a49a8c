/** Endpoints that are being attached. The attach adds them to the kernel; reconciles leave them out. */
import type { EndpointRecord } from "../../model/endpoint.ts"

export type PendingEndpoint = Pick<EndpointRecord, "networkId" | "name">

export class PendingAttaches {
  /** Number of attaches, by `<network>/<name>`. */
  readonly #counts = new Map<string, number>()

  has(endpoint: PendingEndpoint): boolean {
    return this.#counts.has(keyOf(endpoint))
  }

  /** Call `settle` when the attach has finished or failed. */
  add(specs: readonly PendingEndpoint[]): { settle: () => void } {
    const keys = specs.map(keyOf)
    for (const key of keys) this.#counts.set(key, (this.#counts.get(key) ?? 0) + 1)
    return {
      settle: () => {
        // Two attaches may use the same name. If one fails, only its own count is removed.
        for (const key of keys) {
          const count = this.#counts.get(key)
          if (count !== undefined && count > 1) this.#counts.set(key, count - 1)
          else this.#counts.delete(key)
        }
      },
    }
  }

  /** Call when the endpoints are in the kernel. */
  remove(endpoints: readonly PendingEndpoint[]): void {
    for (const endpoint of endpoints) this.#counts.delete(keyOf(endpoint))
  }
}

function keyOf({ networkId, name }: PendingEndpoint): string {
  return `${networkId}/${name}`
}
