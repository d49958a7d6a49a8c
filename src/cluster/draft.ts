/** Joins decisions to one transaction. Each reads the store as the earlier ones would leave it. */
import { assert } from "../base/assert.ts"
import type { Compare, Entry, Operation, Range, Store, Transaction } from "../store/store.ts"

/** What a decision reads. */
export type Records = Store | Draft

/** See `indexOf`. */
export interface Index {
  /** Called for each changed key with the prefix, in order; null: deleted. The records may have later changes already. */
  update(key: string, entry: Entry | null): void
}

export interface IndexClass<T extends Index = Index> {
  readonly prefix: string
  new (records: Records): T
}

export class Draft {
  readonly base: Store
  /** The first comparison of each key: later ones see the draft's own changes. */
  readonly #compare = new Map<string, Compare>()
  /** Null: deleted. */
  readonly #entries = new Map<string, Entry | null>()
  /** The same by folder, so that a range need not read all keys. */
  readonly #folders = new Map<string, Set<string>>()
  /** Keys that have had another value than in the store. */
  readonly #changed = new Set<string>()
  readonly #indexes = new Map<IndexClass, Index>()

  constructor(base: Store) {
    this.base = base
  }

  get(key: string): Entry | undefined {
    return this.#entries.has(key) ? (this.#entries.get(key) ?? undefined) : this.base.get(key)
  }

  /** Sees the draft's keys directly below `prefix`, which ends with a slash. */
  range(prefix: string, { after = "", limit }: { after?: string; limit: number }): Range {
    const own = [...(this.#folders.get(prefix) ?? [])].filter((key) => key > after)
    const page = this.base.range(prefix, { after: after || undefined, limit: limit + own.length })
    const entries = [
      ...page.entries.filter(({ key }) => !this.#entries.has(key)),
      ...own.flatMap((key) => this.#entries.get(key) ?? []),
    ].sort((a, b) => (a.key < b.key ? -1 : 1))
    return { entries: entries.slice(0, limit), more: page.more || entries.length > limit, revision: page.revision }
  }

  /** For `indexOf`. */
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
    this.#folders.set(folder, (this.#folders.get(folder) ?? new Set<string>()).add(key))
    for (const [{ prefix }, index] of this.#indexes) if (key.startsWith(prefix)) index.update(key, entry)
  }

  #isStored(key: string, entry: Entry | null): boolean {
    return Bun.deepEquals(this.base.get(key)?.value, entry?.value)
  }

  /** The draft's own keys directly below `prefix`, which ends with a slash. Null: deleted. */
  stagedBelow(prefix: string): [key: string, entry: Entry | null][] {
    return Array.from(this.#folders.get(prefix) ?? [], (key) => [key, this.#entries.get(key) ?? null])
  }

  get compare(): Compare[] {
    return [...this.#compare.values()]
  }

  /** A counter that has returned to its value is deleted first: other transactions compare its revision. */
  *operations(): Generator<Operation> {
    for (const key of this.#changed) {
      const entry = this.#entries.get(key) ?? null
      if (entry ? this.#isStored(key, entry) : this.base.get(key)) yield { op: "delete", key }
      if (entry) yield { op: "put", key, value: entry.value, flags: entry.flags }
    }
  }
}
