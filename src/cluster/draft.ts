/**
 * A draft combines several decisions into one transaction. Each decision reads the store as the earlier decisions would
 * leave it.
 */
import { assert } from "../base/assert.ts"
import { addToGroup } from "../base/collections.ts"
import type { Compare, Entry, Operation, Range, Store, Transaction } from "../store/store.ts"

/** The source from which records are read: the store itself, or the store with a transaction's uncommitted changes. */
export type Records = Store | Draft

/** An in-memory index over the keys with one prefix. `indexOf` builds it and keeps it current. */
export interface Index {
  /**
   * Updates the index for one changed key with its prefix; `entry` is null for a deleted key. Changes arrive in order,
   * but a read of the records may already show later changes.
   */
  update(key: string, entry: Entry | null): void
}

export interface IndexClass<T extends Index = Index> {
  readonly prefix: string
  new (records: Records): T
}

export class Draft {
  readonly base: Store
  /**
   * The first comparison that was added to this transaction for each key. Later comparisons of that key are dropped,
   * because they would see the transaction's own uncommitted changes.
   */
  readonly #compare = new Map<string, Compare>()
  /** The uncommitted entries of this transaction, by key. Null marks a deleted key. */
  readonly #entries = new Map<string, Entry | null>()
  /** The keys of `#entries`, grouped by folder, so that `range` need not scan all of them. */
  readonly #folders = new Map<string, Set<string>>()
  /** The keys whose uncommitted value has at some point differed from their value in the store. */
  readonly #changed = new Set<string>()
  readonly #indexes = new Map<IndexClass, Index>()

  constructor(base: Store) {
    this.base = base
  }

  get(key: string): Entry | undefined {
    return this.#entries.has(key) ? (this.#entries.get(key) ?? undefined) : this.base.get(key)
  }

  /**
   * Reads a range of the store, merged with the uncommitted keys directly below `prefix`, which must end with a slash.
   */
  range(prefix: string, { after = "", limit }: { after?: string; limit: number }): Range {
    const own = [...(this.#folders.get(prefix) ?? [])].filter((key) => key > after)
    const page = this.base.range(prefix, { after: after || undefined, limit: limit + own.length })
    const entries = [
      ...page.entries.filter(({ key }) => !this.#entries.has(key)),
      ...own.flatMap((key) => this.#entries.get(key) ?? []),
    ].sort((a, b) => (a.key < b.key ? -1 : 1))
    return { entries: entries.slice(0, limit), more: page.more || entries.length > limit, revision: page.revision }
  }

  /**
   * Returns an index of this type that includes the uncommitted changes, and builds it on first use. Callers use
   * `indexOf` instead.
   */
  index<T extends Index>(type: IndexClass<T>): T {
    return this.#indexes.getOrInsertComputed(type, () => new type(this)) as T
  }

  add({ compare = [], operations }: Transaction): void {
    for (const each of compare) {
      assert("key" in each, "a draft compares only keys")
      if (!this.#entries.has(each.key) && !this.#compare.has(each.key)) this.#compare.set(each.key, each)
    }
    for (const operation of operations) this.#stage(operation)
  }

  #stage(operation: Operation): void {
    assert("key" in operation, "a draft changes only single keys")
    const { key } = operation
    const unversioned = { key, createRevision: 0, modRevision: 0, lockIndex: 0, lease: null }
    const entry =
      operation.op === "put" ? { ...unversioned, value: operation.value, flags: operation.flags ?? 0n } : null
    if (!this.#isStored(key, entry)) this.#changed.add(key)
    this.#entries.set(key, entry)
    const folder = key.slice(0, key.lastIndexOf("/") + 1)
    addToGroup(this.#folders, folder, key)
    for (const [{ prefix }, index] of this.#indexes) if (key.startsWith(prefix)) index.update(key, entry)
  }

  #isStored(key: string, entry: Entry | null): boolean {
    return Bun.deepEquals(this.base.get(key)?.value, entry?.value)
  }

  /**
   * Returns the uncommitted keys directly below `prefix`, which must end with a slash. A deleted key has a null entry.
   */
  stagedBelow(prefix: string): [key: string, entry: Entry | null][] {
    return Array.from(this.#folders.get(prefix) ?? [], (key) => [key, this.#entries.get(key) ?? null])
  }

  get compare(): Compare[] {
    return [...this.#compare.values()]
  }

  /**
   * Yields the operations that commit the collected changes. A key that has returned to its stored value, such as a
   * counter, is deleted and written again, so that its revision changes for the transactions that compare it.
   */
  *operations(): Generator<Operation> {
    for (const key of this.#changed) {
      const entry = this.#entries.get(key) ?? null
      if (entry ? this.#isStored(key, entry) : this.base.get(key)) yield { op: "delete", key }
      if (entry) yield { op: "put", key, value: entry.value, flags: entry.flags }
    }
  }
}
