/** Finds out on the leader whether the store takes a write, without a change that users could see. */
import { CLUSTER_KEY } from "../../model/store/keys.ts"
import type { ClusterContext } from "../context.ts"

/** A write that is younger than this answers every request, so that no node can cause many writes. */
const SHARED_MIN_MS = 500

export class WriteProbe {
  /** The store's revision at the last request, and the time of that request on the monotonic clock. */
  #seen: { revision: number; at: number }
  /** The store is known to have taken a write at this time of the monotonic clock, or later. */
  #writtenAt = Number.NEGATIVE_INFINITY
  #writing: Promise<void> | null = null

  constructor(private readonly context: Pick<ClusterContext, "store" | "clock" | "etcd">) {
    this.#seen = { revision: context.store.revision, at: context.clock.monotonic() }
  }

  /**
   * Resolves if the store has taken a write within `maxAgeMs`, or takes one now. All nodes share that write. Rejects
   * like `Store.transact`.
   */
  async confirm(maxAgeMs: number): Promise<void> {
    const { store, clock } = this.context
    const now = clock.monotonic()
    if (store.revision > this.#seen.revision) this.#writtenAt = Math.max(this.#writtenAt, this.#seen.at)
    this.#seen = { revision: store.revision, at: now }
    if (now - this.#writtenAt <= Math.max(maxAgeMs, SHARED_MIN_MS)) return
    this.#writing ??= this.#write().finally(() => {
      this.#writing = null
    })
    await this.#writing
  }

  async #write(): Promise<void> {
    const { store, clock, etcd } = this.context
    // A transaction whose condition fails is admitted, logged and applied like any other, but it makes no revision.
    const compare = [true, false].map((exists) => ({ key: CLUSTER_KEY, exists }))
    const operations = [{ op: "put", key: CLUSTER_KEY, value: new Uint8Array(0) } as const]
    // An entry of ovl's log would add to etcd's history, which may never be compacted.
    await (etcd ? etcd.probeWrite() : store.transact({ compare, operations }))
    this.#writtenAt = clock.monotonic()
  }
}
