/**
 * Reads and writes records in the store: JSON in UTF-8. Records were validated when they were written and are not
 * validated again: a node reads tens of thousands of them at its start.
 */
import type { Entry, Operation, Store } from "../store/store.ts"

/** Entries that are read from the store at once. */
const STORE_PAGE_MAX_ENTRIES = 1_024

const encoder = new TextEncoder()
const decoder = new TextDecoder()

export function encode(value: unknown): Uint8Array {
  return encoder.encode(JSON.stringify(value))
}

export function decode<T>(entry: Entry): T {
  return JSON.parse(decoder.decode(entry.value)) as T
}

/** The record at a key, or undefined. */
export function read<T>(store: Store, key: string): T | undefined {
  const entry = store.get(key)
  return entry && decode<T>(entry)
}

/**
 * A record and the revision to compare in a transaction that depends on it. `modRevision` 0: the record does not exist.
 */
export function readVersioned<T>(store: Store, key: string): { value: T | undefined; modRevision: number } {
  const entry = store.get(key)
  return { value: entry && decode<T>(entry), modRevision: entry?.modRevision ?? 0 }
}

export function put(key: string, value: unknown): Operation {
  return { op: "put", key, value: encode(value) }
}

export function remove(key: string): Operation {
  return { op: "delete", key }
}

/** Reads all entries with a prefix, page by page. */
export function* entriesWithPrefix(store: Store, prefix: string): Generator<Entry> {
  let after: string | undefined
  for (;;) {
    const page = store.range(prefix, { after, limit: STORE_PAGE_MAX_ENTRIES })
    yield* page.entries
    after = page.entries.at(-1)?.key
    if (!page.more || after === undefined) return
  }
}

export function* recordsWithPrefix<T>(store: Store, prefix: string): Generator<T> {
  for (const entry of entriesWithPrefix(store, prefix)) yield decode<T>(entry)
}
