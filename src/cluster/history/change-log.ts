/**
 * Stores the history of one tenant: a head, and for each change a summary and its objects as lines of JSON. The keys
 * are below `ovl/`, so that backups of every release include them. They belong to no resource, so they are not
 * replicated to the nodes' cluster state.
 */
import { withoutTokens } from "../../base/secrets.ts"
import type { Author, ObjectChange } from "../../model/history/change.ts"
import { HISTORY_MAX_BYTES, HISTORY_MAX_CHANGES, REMOVED_TENANTS_KEPT_MAX } from "../../model/history/limits.ts"
import { HISTORY_PREFIX } from "../../model/store/keys.ts"
import { DEFAULT_TENANT, foldName } from "../../model/names.ts"
import type { Operation, Store } from "../../store/store.ts"
import { clusterRecord } from "../context.ts"
import { decode, entriesWithPrefix, put, read, readRecord, remove } from "../records.ts"

/** The JSON of the objects that one change of the history has changed is stored in values of at most this size. */
const PART_MAX_BYTES = 262_144
/** The bytes that each change counts towards HISTORY_MAX_BYTES in addition to its objects. */
const SUMMARY_BYTES = 512
/** The most changes of others between two calls of a command that still have one undo. */
const INTERRUPTIONS_MAX = 64

const HEADS_PREFIX = `${HISTORY_PREFIX}heads/`
const headKey = (tenant: string) => HEADS_PREFIX + foldName(tenant)
const changesPrefix = (tenant: string) => `${HISTORY_PREFIX}changes/${foldName(tenant)}/`
const changeKey = (tenant: string, number: number) => changesPrefix(tenant) + String(number).padStart(12, "0")
const partKey = (tenant: string, number: number, part: number) => `${changeKey(tenant, number)}.${part}`

export interface Head {
  tenant: string
  /**
   * The numbers of the oldest and the newest change in the tenant's history. Without changes, `last` is `first - 1`.
   */
  first: number
  last: number
  bytes: number
  /** The time at which the stored history begins. No change after this time has been dropped. */
  begins: string
  /** The time of the newest change, or `begins` if there is no change. */
  time: string
  /** The digest of the tenant's objects after the newest change: see `gaps.ts`. */
  digest: string
  /** The cluster's total number of gaps at the time of the tenant's newest change. */
  gaps: number
  /** The time of the tenant's last change that did not fit into the history, if it came after the newest change. */
  unrecordedAt?: string
}

/** A period in which changes may have been made without a record in the history. */
export interface Gap {
  since: string
  until: string
  /** True if the tenant had the same objects before and after the gap, so that earlier states can still be exported. */
  isNeutral: boolean
}

export interface Summary {
  number: number
  time: string
  command: string
  author: Author | null
  /** The tenant's creation time, which distinguishes the tenant from a removed tenant of the same name. */
  tenantCreated: string
  /** The number of the same call's first change. Set if the call's commits could not be stored as one change. */
  continues?: number
  /** Set if `ovl undo` can take the change back. A change that 0.5.0 has stored is undone in several commands. */
  hasUndoCommand?: boolean
  /** The gap between the previous change and this change, if there is one. */
  gap?: Gap
  parts: number
  bytes: number
}

export interface StoredChange extends Summary {
  /** The change's objects as lines of JSON, split into parts. `objectsOf` decodes them. */
  content: Uint8Array[]
}

/** Returns the creation time of the existing tenant of this name, or undefined if no such tenant exists. */
export function tenantCreated(store: Store, tenant: string): string | undefined {
  if (tenant === DEFAULT_TENANT) return clusterRecord(store).created
  return readRecord(store, "tenants", foldName(tenant))?.created
}

export function storedHead(store: Store, tenant: string): Head | undefined {
  return read(store, headKey(tenant))
}

export function storedHeads(store: Store): Head[] {
  return Array.from(entriesWithPrefix(store, HEADS_PREFIX), (entry) => decode<Head>(entry))
}

export function emptyHead(tenant: string, created: string): Head {
  return { tenant, first: 1, last: 0, bytes: 0, begins: created, time: created, digest: "0", gaps: 0 }
}

export function writeHead(head: Head): Operation {
  return put(headKey(head.tenant), head)
}

/** The changes from the number `from` on, oldest first. */
export function storedChanges(store: Store, { tenant, first, last }: Head, from = first): StoredChange[] {
  const changes: StoredChange[] = []
  for (let number = Math.max(first, from); number <= last; number++) {
    const summary = summaryOf(store, tenant, number)
    const content = Array.from({ length: summary.parts }, (_, part) => store.get(partKey(tenant, number, part))!.value)
    changes.push({ ...summary, content })
  }
  return changes
}

/**
 * Returns the first and the last change that earlier calls of the same command have made, or undefined. The search
 * passes over at most INTERRUPTIONS_MAX other changes.
 */
export function changesOfCommand(store: Store, head: Head, { command, author }: Pick<Summary, "command" | "author">) {
  if (author?.commandId === undefined) return undefined
  for (let last = head.last; last >= Math.max(head.first, head.last - INTERRUPTIONS_MAX); last--) {
    const summary = summaryOf(store, head.tenant, last)
    if (summary.command === command && Bun.deepEquals(summary.author, author))
      return { first: summary.continues ?? last, last }
  }
  return undefined
}

function summaryOf(store: Store, tenant: string, number: number): Summary {
  return read<Summary>(store, changeKey(tenant, number))!
}

export function objectsOf({ content }: StoredChange): ObjectChange[] {
  const lines = Buffer.concat(content).toString().split("\n").slice(0, -1)
  return lines.map((line) => JSON.parse(line))
}

/**
 * Encodes an object as one line of a change's content. A token that a user has put into a label is replaced by its id.
 */
export function lineOf(object: ObjectChange): string {
  return `${withoutTokens(JSON.stringify(object))}\n`
}

export type NewChange = Omit<Summary, "number" | "parts" | "bytes">

/**
 * Returns the operations that append a change and drop the oldest changes beyond the bounds, and the change's number.
 * If the newest change has the number `own` and has room, the lines are added to that change instead. Returns null if
 * the lines alone exceed HISTORY_MAX_BYTES.
 */
export function appendChange(store: Store, head: Head, change: NewChange, lines: string[], own: number | undefined) {
  const { tenant } = head
  const content = Buffer.from(lines.join(""))
  if (SUMMARY_BYTES + content.length > HISTORY_MAX_BYTES) return null
  const newest = head.last === own && !change.gap ? summaryOf(store, tenant, own) : undefined
  const isExtended = newest !== undefined && newest.bytes + content.length <= HISTORY_MAX_BYTES
  const summary = isExtended
    ? { ...newest, time: change.time }
    : { ...change, number: head.last + 1, parts: 0, bytes: 0 }
  const added = content.length + (isExtended ? 0 : SUMMARY_BYTES)
  const operations: Operation[] = []
  for (let at = 0; at < content.length; at += PART_MAX_BYTES) {
    const key = partKey(tenant, summary.number, summary.parts++)
    operations.push({ op: "put", key, value: content.subarray(at, at + PART_MAX_BYTES) })
  }
  operations.push(put(changeKey(tenant, summary.number), { ...summary, bytes: summary.bytes + added }))
  const next = { ...head, last: summary.number, bytes: head.bytes + added, time: change.time }
  while (next.bytes > HISTORY_MAX_BYTES || next.last - next.first >= HISTORY_MAX_CHANGES) {
    const oldest = summaryOf(store, tenant, next.first++)
    next.bytes -= oldest.bytes
    next.begins = oldest.time
    operations.push({ op: "deletePrefix", prefix: changeKey(tenant, oldest.number) })
  }
  return { operations: [...operations, writeHead(next)], number: summary.number }
}

/**
 * Returns the operations that drop the oldest histories of removed tenants, which bounds the total number of histories.
 * Call it when a tenant's history begins.
 */
export function dropRemovedTenants(store: Store): Operation[] {
  return storedHeads(store)
    .filter(({ tenant }) => tenantCreated(store, tenant) === undefined)
    .sort((a, b) => Date.parse(b.time) - Date.parse(a.time))
    .slice(REMOVED_TENANTS_KEPT_MAX, 2 * REMOVED_TENANTS_KEPT_MAX)
    .flatMap(({ tenant }) => [remove(headKey(tenant)), { op: "deletePrefix", prefix: changesPrefix(tenant) } as const])
}
