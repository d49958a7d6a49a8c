/**
 * Optimistic transactions: read the store, compute the changes, and commit them only if everything that was read is
 * still the same; otherwise start again. Transactions with a lock in common wait for each other within this process, so
 * that concurrent requests for an address do not make each other fail. Between servers, only the comparisons keep
 * transactions in order.
 */
import { assert } from "../base/assert.ts"
import type { Clock } from "../base/clock.ts"
import { OvlError } from "../base/errors.ts"
import { DECISION_QUEUE_MAX_CALLS } from "./limits.ts"
import type { Compare, Operation, Store, Transaction, TransactionResult } from "../store/store.ts"
import { OVL_PREFIX } from "../model/store/keys.ts"

/** The names of the locks that transactions hold while they run. */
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
/**
 * A transaction that has waited longer than this for its locks is refused. Its caller has given up long before, and
 * carrying out the change so late would surprise the caller and prolong an overload.
 */
const LOCK_WAIT_MAX_MS = 60_000

export interface Decision<T> {
  /** The comparisons for every key that was read and that the decision depends on. */
  compare: Compare[]
  /** The writes to commit. The list is empty if nothing has to change. */
  operations: Operation[]
  result: T
}

type Decide<T> = () => Decision<T> | Promise<Decision<T>>

export const NO_CHANGE = noChange(null)

/** A decision that writes nothing, and has a result. */
export function noChange<T>(result: T): Decision<T> {
  return { compare: [], operations: [], result }
}

/** Commits like `Store.transact`, and may add operations of its own. */
type Commit = (transaction: Transaction) => Promise<TransactionResult>

interface LockQueue {
  /** A promise for each lock, which resolves when the last transaction that holds or awaits the lock has ended. */
  tails: Map<string, Promise<void>>
  waiting: number
}

export class OptimisticTransactions {
  readonly #store: Store
  readonly #clock: Pick<Clock, "monotonic">
  readonly #transact: Commit
  #queue: LockQueue = { tails: new Map(), waiting: 0 }

  constructor(store: Store, clock: Pick<Clock, "monotonic">, commit: Commit = (each) => store.transact(each)) {
    this.#store = store
    this.#clock = clock
    this.#transact = commit
  }

  /** Returns an instance that shares this instance's locks, but commits its transactions through `commit`. */
  committingBy(commit: Commit): OptimisticTransactions {
    const transactions = new OptimisticTransactions(this.#store, this.#clock, commit)
    transactions.#queue = this.#queue
    return transactions
  }

  /**
   * Runs `decide` until its decision is committed or it throws. If two transactions have a lock in common, the later
   * transaction waits. `locks` may name a lock twice. The returned revision is that of the commit. Errors: what
   * `decide` throws on the newest state; `cluster_busy` (unavailable).
   */
  run<T>(locks: string[], decide: Decide<T>): Promise<{ result: T; revision: number }> {
    const deadline = this.#clock.monotonic() + LOCK_WAIT_MAX_MS
    return this.#withLocks(locks, () => {
      if (this.#clock.monotonic() > deadline) throw busy("earlier changes took too long")
      return this.#commit(decide)
    })
  }

  /** Works like `run`, but returns only the revision. */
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
      if (decision.operations.length === 0)
        return { result: decision.result, revision: clusterStateRevision(this.#store) }
      const { succeeded, revision } = await this.#transact(decision)
      if (succeeded) return { result: decision.result, revision }
    }
    throw busy("too many concurrent changes")
  }

  /**
   * Runs `decide`. If it throws, catches up and runs it again if the store has changed, because a follower's store may
   * be a moment behind and a refusal counts only on the newest state.
   */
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
    if (this.#queue.waiting >= DECISION_QUEUE_MAX_CALLS) throw busy("too many calls are waiting")
    assert(
      locks.every((lock) => lock !== ""),
      "a lock needs a name",
    )
    const before = locks.map((lock) => this.#queue.tails.get(lock)).filter((tail) => tail !== undefined)
    const { promise: tail, resolve: release } = Promise.withResolvers<void>()
    for (const lock of locks) this.#queue.tails.set(lock, tail)
    this.#queue.waiting++
    try {
      await Promise.all(before)
      return await task()
    } finally {
      this.#queue.waiting--
      for (const lock of locks) if (this.#queue.tails.get(lock) === tail) this.#queue.tails.delete(lock)
      release()
    }
  }
}

/**
 * Returns the revision of the last change below `ovl/`. A node's cluster state reaches only such revisions: a write to
 * the Consul-compatible KV also raises the store's revision, but a node would wait for that revision in vain.
 */
export function clusterStateRevision(store: Store): number {
  return store.lastChange(OVL_PREFIX)
}

function busy(why: string): OvlError {
  return new OvlError("cluster_busy", `cluster: ${why}`, { hint: "try again in a moment" })
}
