/**
 * Reads and writes records in the store: JSON in UTF-8. Records were validated when they were written and are not
 * validated again: a node reads tens of thousands of them at its start.
 */
import { notFound } from "../model/lookup.ts"
import type { Entry, Operation } from "../store/store.ts"
import { type Plural, recordKey, type RecordOf, recordsPrefix, resourceOf } from "../model/resources.ts"
import type { Records } from "./draft.ts"

/** The limit on entries that are read from the store at once. */
const STORE_PAGE_MAX_ENTRIES = 1_024

/** The fields that a new network or service has besides its settings. */
export interface NewFields {
  id: string
  created: string
  origin?: string
  otherFiles?: string[]
}

const encoder = new TextEncoder()
const decoder = new TextDecoder()

export function encode(value: unknown): Uint8Array {
  return encoder.encode(JSON.stringify(value))
}

export function decode<T>(entry: Pick<Entry, "value">): T {
  return JSON.parse(decoder.decode(entry.value)) as T
}

/** The record at a key, or undefined. */
export function read<T>(store: Records, key: string): T | undefined {
  const entry = store.get(key)
  return entry && decode<T>(entry)
}

/** The comparison that lets a transaction commit only while a key is as it was read. `modRevision` 0: it is absent. */
export interface Unchanged {
  key: string
  modRevision: number
}

export function unchangedKey(store: Records, key: string): Unchanged {
  return { key, modRevision: store.get(key)?.modRevision ?? 0 }
}

export function unchangedRecord(store: Records, plural: Plural, id: string): Unchanged {
  return unchangedKey(store, recordKey(plural, id))
}

/** Reads a record, together with the comparison for a transaction that depends on it. */
export function readVersioned<T>(store: Records, key: string): { value: T | undefined; unchanged: Unchanged } {
  const entry = store.get(key)
  return { value: entry && decode<T>(entry), unchanged: { key, modRevision: entry?.modRevision ?? 0 } }
}

export function put(key: string, value: unknown): Operation {
  return { op: "put", key, value: encode(value) }
}

export function remove(key: string): Operation {
  return { op: "delete", key }
}

/** Reads all entries with a prefix, page by page. */
export function* entriesWithPrefix(store: Records, prefix: string): Generator<Entry> {
  let after: string | undefined
  for (;;) {
    const page = store.range(prefix, { after, limit: STORE_PAGE_MAX_ENTRIES })
    yield* page.entries
    after = page.entries.at(-1)?.key
    if (!page.more || after === undefined) return
  }
}

export function* allRecords<P extends Plural>(store: Records, plural: P): Generator<RecordOf<P>> {
  for (const entry of entriesWithPrefix(store, recordsPrefix(plural))) yield decode<RecordOf<P>>(entry)
}

export function readRecord<P extends Plural>(store: Records, plural: P, id: string): RecordOf<P> | undefined {
  return read(store, recordKey(plural, id))
}

/** Reads a record by id. Errors: the resource's error for a missing record, such as network_not_found. */
export function existingRecord<P extends Plural>(store: Records, plural: P, id: string): RecordOf<P> {
  const record = readRecord(store, plural, id)
  if (!record) throw notFound(resourceOf(plural).kind, id)
  return record
}

/** Reads a record by id, together with the comparison for a transaction that depends on it. */
export function versionedRecord<P extends Plural>(store: Records, plural: P, id: string) {
  return readVersioned<RecordOf<P>>(store, recordKey(plural, id))
}

/** Returns the record that an index key points to. A resource's `indexKeys` lists such keys. */
export function recordByIndex<P extends Plural>(store: Records, plural: P, key: string): RecordOf<P> | undefined {
  return readRecord(store, plural, read<string>(store, key) ?? "")
}

/** Yields the records that the index keys with this prefix point to. */
export function* recordsByIndex<P extends Plural>(store: Records, plural: P, prefix: string): Generator<RecordOf<P>> {
  for (const entry of entriesWithPrefix(store, prefix)) yield readRecord(store, plural, decode<string>(entry))!
}

/** Writes a record and its index keys. `before` is the record that it replaces: only keys that differ are changed. */
export function writeRecord<P extends Plural>(plural: P, record: RecordOf<P>, before?: RecordOf<P>): Operation[] {
  const { indexKeys } = resourceOf(plural)
  const wanted = indexKeys(record)
  const present = before ? indexKeys(before) : []
  return [
    put(recordKey(plural, record.id), record),
    ...wanted.filter((key) => !present.includes(key)).map((key) => put(key, record.id)),
    ...present.filter((key) => !wanted.includes(key)).map(remove),
  ]
}

/** Deletes a record and its index keys. */
export function deleteRecord<P extends Plural>(plural: P, record: RecordOf<P>): Operation[] {
  return keysOf(plural, record).map(remove)
}

/** The comparisons for a new record: neither it nor one of its index keys exists. */
export function absent<P extends Plural>(plural: P, record: RecordOf<P>): { key: string; exists: false }[] {
  return keysOf(plural, record).map((key) => ({ key, exists: false }))
}

function keysOf<P extends Plural>(plural: P, record: RecordOf<P>): string[] {
  return [recordKey(plural, record.id), ...resourceOf(plural).indexKeys(record)]
}
