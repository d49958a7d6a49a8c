/**
 * Optimistic transactions: read the store, compute the changes, and commit them only if everything that was read is
 * still the same; otherwise start again. Transactions on the same thing wait for each other within this process, so
 * that concurrent requests for an address do not make each other fail; between servers the comparisons alone keep
 * order.
 */
import { assert } from "../base/assert.ts"
import type { Clock } from "../base/clock.ts"
import { OvlError } from "../base/errors.ts"
import { DECISION_QUEUE_MAX_CALLS } from "./limits.ts"
import type { Compare, Operation, Store } from "../store/store.ts"
import { OVL_PREFIX } from "../model/keys.ts"

/** Names of the locks that transactions hold while they run (see `transactions.ts`). */
export const NETWORKS_LOCK = "networks"
export const NODES_LOCK = "nodes"
export const TOKENS_LOCK = "tokens"
export const RESERVATIONS_LOCK = "reservations"
export const SERVICES_LOCK = "services"
export const RULES_LOCK = "rules"
export const RECOVERY_LOCK = "recovery"
export const networkLock = (networkId: string): string => `network/${networkId}`
export const tenantLock = (name: string): string => `tenant/${name}`
export const endpointLock = (endpointId: string): string => `endpoint/${endpointId}`
export const nodeKeyLock = (nodeId: string): string => `key/${nodeId}`
export const livenessLock = (nodeId: string): string => `alive/${nodeId}`

/** How often a transaction is repeated after conflicts. */
export const DECISION_ATTEMPTS_MAX = 32
/** Callers have given up long before. Carrying out their changes later would surprise them, and prolong an overload. */
const LOCK_WAIT_MAX_MS = 60_000

export interface Decision<T> {
  /** Everything that was read and that the decision depends on. */
  compare: Compare[]
  /** Empty: nothing has to change. */
  operations: Operation[]
  result: T
}

type Decide<T> = () => Decision<T> | Promise<Decision<T>>

export const NO_CHANGE: Decision<null> = { compare: [], operations: [], result: null }

export class OptimisticTransactions {
  readonly #store: Store
  readonly #clock: Pick<Clock, "monotonic">
  /** By lock: the end of the last transaction that holds it or waits for it. */
  readonly #tails = new Map<string, Promise<void>>()
  #waiting = 0

  constructor(store: Store, clock: Pick<Clock, "monotonic">) {
    this.#store = store
    this.#clock = clock
  }

  /**
   * Runs `decide` until its decision is committed or it throws. Of two transactions with a lock in common, the later
   * one waits. The answer's revision is that of the commit. Errors: what `decide` throws on the newest state;
   * `cluster_busy` (unavailable).
   */
  run<T>(locks: string[], decide: Decide<T>): Promise<{ result: T; revision: number }> {
    const deadline = this.#clock.monotonic() + LOCK_WAIT_MAX_MS
    return this.#withLocks(locks, () => {
      if (this.#clock.monotonic() > deadline) throw busy("earlier changes took too long")
      return this.#commit(decide)
    })
  }

  /** As `run`, for a call that answers with the revision alone. */
  async change(locks: string[], decide: () => Decision<null>): Promise<{ revision: number }> {
    return { revision: (await this.run(locks, decide)).revision }
  }

  /** Runs a task that is not a transaction under a lock. Errors: `cluster_busy`. */
  runExclusive<T>(lock: string, task: () => Promise<T>): Promise<T> {
    return this.#withLocks([lock], task)
  }

  async #commit<T>(decide: Decide<T>): Promise<{ result: T; revision: number }> {
    for (let tries = 0; tries < DECISION_ATTEMPTS_MAX; tries++) {
      const decision = await this.#decideOnCurrentState(decide)
      if (decision.operations.length === 0) return { result: decision.result, revision: catalogRevision(this.#store) }
      const { succeeded, revision } = await this.#store.transact(decision)
      if (succeeded) return { result: decision.result, revision }
    }
    throw busy("too many concurrent changes")
  }

  /** A refusal counts only on the newest state: a follower's store may be a moment behind. */
  async #decideOnCurrentState<T>(decide: Decide<T>): Promise<Decision<T>> {
    const revision = this.#store.revision
    try {
      return await decide()
    } catch (refusal) {
      await this.#store.barrier()
      if (this.#store.revision === revision) throw refusal
      return decide()
    }
  }

  async #withLocks<T>(locks: string[], task: () => Promise<T>): Promise<T> {
    if (this.#waiting >= DECISION_QUEUE_MAX_CALLS) throw busy("too many calls are waiting")
    assert(
      locks.every((lock) => lock !== ""),
      "a lock needs a name",
    )
    const before = locks.map((lock) => this.#tails.get(lock)).filter((tail) => tail !== undefined)
    const { promise: tail, resolve: release } = Promise.withResolvers<void>()
    for (const lock of locks) this.#tails.set(lock, tail)
    this.#waiting++
    try {
      await Promise.all(before)
      return await task()
    } finally {
      this.#waiting--
      for (const lock of locks) if (this.#tails.get(lock) === tail) this.#tails.delete(lock)
      release()
    }
  }
}

/**
 * The revision of the last change below `ovl/`. Subscribers to the catalog receive no other revisions: a write to the
 * Consul-compatible KV raises the store's revision, for which a catalog would wait in vain.
 */
export function catalogRevision(store: Store): number {
  return store.lastChange(OVL_PREFIX)
}

function busy(why: string): OvlError {
  return new OvlError("cluster_busy", `cluster: ${why}`, { hint: "try again in a moment" })
}
