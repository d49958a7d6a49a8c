/**
 * Indexes in memory, so that a decision need not read all keys of a prefix. Each is built at its first use. A watch keeps
 * those of a store current, and a draft has its own. Nothing of them is stored, so servers of any version agree.
 */
import type { Store, Watch } from "../store/store.ts"
import { Draft, type Index, type IndexClass, type Records } from "./draft.ts"

const ofStore = new WeakMap<Store, Map<IndexClass, WatchedIndex>>()

/** Agrees with what a read would return now. Ask again after an `await`. */
export function indexOf<T extends Index>(records: Records, type: IndexClass<T>): T {
  if (records instanceof Draft) return records.index(type)
  const indexes = ofStore.getOrInsertComputed(records, () => new Map())
  if (!indexes.get(type)?.isCurrent()) {
    indexes.get(type)?.close()
    indexes.set(type, new WatchedIndex(records, type, () => indexes.delete(type)))
  }
  return indexes.get(type)!.index as T
}

class WatchedIndex {
  readonly index: Index
  readonly #store: Store
  readonly #prefix: string
  readonly #watch: Watch
  #revision: number

  constructor(store: Store, type: IndexClass, onEnd: () => void) {
    this.#store = store
    this.#prefix = type.prefix
    this.#revision = store.revision
    this.index = new type(store)
    this.#watch = store.watch(
      type.prefix,
      this.#revision,
      ({ revision, events }) => {
        for (const { key, entry } of events) this.index.update(key, entry)
        this.#revision = revision
      },
      onEnd,
    )
  }

  /** False for a caller that is notified of a change before this watch is. */
  isCurrent(): boolean {
    const { revision } = this.#store
    if (this.#revision !== revision && this.#revision < this.#store.lastChange(this.#prefix)) return false
    this.#revision = revision
    return true
  }

  close(): void {
    this.#watch.close()
  }
}
