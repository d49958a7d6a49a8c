/**
 * Finds the gaps, which are periods in which the history lacks changes: changes that a release before 0.5.0 has stored,
 * changes whose history had no room on the disk, and changes that a restore or a recovery has lost.
 *
 * Every transaction of this release that writes a record with a history also writes one key, the sentinel. A record
 * that is newer than the sentinel therefore proves a gap, but does not show which tenants' objects changed. To show
 * that, each tenant's head holds a digest of the tenant's objects.
 */
import { forEachInSlices } from "../../linux/runtime/slices.ts"
import type { ChangeBatch } from "../../model/cluster-state.ts"
import { FILE_PLURALS, type FileRecord } from "../../model/file/export.ts"
import { HISTORY_PREFIX, NETWORKS_CURSOR_KEY } from "../../model/store/keys.ts"
import { type Plural, RESOURCES, recordsPrefix } from "../../model/resources.ts"
import type { Compare, Operation } from "../../store/store.ts"
import { type ClusterContext, clusterRecord, timestamp } from "../context.ts"
import { countKey } from "../record-limits.ts"
import { put, readVersioned } from "../records.ts"
import type { Gap, Head } from "./change-log.ts"

/** The key that is written with every recorded change, so that a record newer than it proves a gap in the history. */
const SENTINEL_KEY = `${HISTORY_PREFIX}mark`
/** Every release rewrites one of these keys when it creates or removes a record with a history. */
const COUNT_KEYS = [NETWORKS_CURSOR_KEY, ...FILE_PLURALS.map(countKey)]
const PREFIXES = FILE_PLURALS.map((plural) => ({ plural, prefix: recordsPrefix(plural) }))
const KINDS = new Set<string>(FILE_PLURALS.map((plural) => RESOURCES[plural].kind))

interface StoredSentinel {
  /**
   * Counts the writes of the sentinel, the key that shows that the history is complete. Writing the same value again
   * would not change the key's revision.
   */
  writes: number
  recoveryEpoch: number
  /** The number of gaps so far. `gapUntil` is the end of the last gap. */
  gaps: number
  gapUntil: string | null
}

/**
 * The count of the history's gaps and the end of the last gap, including any gap that has opened since they were
 * stored, with the comparison and the operation that rewrite their key (the sentinel).
 */
export interface Sentinel extends Pick<StoredSentinel, "gaps" | "gapUntil"> {
  compare: Compare
  operation: Operation
}

/** The resource of the record at this key, if it has a history. */
export function pluralAt(key: string): Plural | undefined {
  return PREFIXES.find(({ prefix }) => key.startsWith(prefix))?.plural
}

/**
 * Whether a transaction with this operation must also write the sentinel, the key that shows that the history is
 * complete.
 */
export function needsSentinel(operation: Operation): boolean {
  return "key" in operation && (pluralAt(operation.key) !== undefined || COUNT_KEYS.includes(operation.key))
}

export class GapDetector {
  /**
   * The last time at which this server saw a change of a record that has a history. No gap ends later than this time.
   */
  #seen: { revision: number; recoveryEpoch: number; time: string } | null = null

  constructor(private readonly context: Pick<ClusterContext, "store" | "clock">) {}

  /** Notes when records with a history change. Call it with each batch of changes to the cluster state. */
  apply({ snapshot, changes }: ChangeBatch): void {
    if (snapshot || changes.some(({ type }) => KINDS.has(type))) this.#see()
  }

  sentinel(): Sentinel {
    const { store } = this.context
    const { recoveryEpoch } = clusterRecord(store)
    const { value, unchanged } = readVersioned<StoredSentinel>(store, SENTINEL_KEY)
    const sentinel = value ?? { writes: 0, recoveryEpoch, gaps: 0, gapUntil: null }
    const lastWrite = this.#lastWrite()
    if (lastWrite > unchanged.modRevision || sentinel.recoveryEpoch !== recoveryEpoch) {
      const isSeen = this.#seen && this.#seen.revision >= lastWrite && this.#seen.recoveryEpoch === recoveryEpoch
      sentinel.gaps++
      sentinel.gapUntil = isSeen ? this.#seen!.time : this.#see()
    }
    const operation = put(SENTINEL_KEY, { ...sentinel, writes: sentinel.writes + 1, recoveryEpoch })
    return { gaps: sentinel.gaps, gapUntil: sentinel.gapUntil, compare: unchanged, operation }
  }

  #see(): string {
    const { store, clock } = this.context
    const { recoveryEpoch } = clusterRecord(store)
    this.#seen = { revision: store.revision, recoveryEpoch, time: timestamp(clock) }
    return this.#seen.time
  }

  /**
   * Returns the revision of the last write to a record with a history. The store's `lastChange` may be too high for an
   * empty folder, so for such a folder the revision of its count key is used.
   */
  #lastWrite(): number {
    const { store } = this.context
    let last = Math.max(...COUNT_KEYS.map((key) => store.get(key)?.modRevision ?? 0))
    for (const { prefix } of PREFIXES) {
      const changed = store.lastChange(prefix)
      if (changed > last && store.range(prefix, { limit: 1 }).entries.length > 0) last = changed
    }
    return last
  }
}

/**
 * Returns the time at which the gap after the newest change in a tenant's history ends, or undefined if neither the
 * cluster's count of gaps nor the head of the tenant's history shows a gap.
 */
export function gapEnd(head: Head, { gaps, gapUntil }: Sentinel): string | undefined {
  // A gap that ended before the tenant was created does not concern the tenant.
  const isEarlier = head.last === 0 && gapUntil !== null && gapUntil < head.begins
  const ends = [head.unrecordedAt, gaps !== head.gaps && !isEarlier ? gapUntil : null]
  return ends
    .filter((end) => typeof end === "string")
    .sort()
    .at(-1)
}

/** Returns the gap after a tenant's newest change, if any. `digest` is the digest of the tenant's objects at `now`. */
export function openGap(head: Head, sentinel: Sentinel, digest: string, now: string): Gap | undefined {
  const isNeutral = digest === head.digest
  const until = gapEnd(head, sentinel) ?? (isNeutral ? undefined : now)
  return until === undefined ? undefined : { since: head.time, until, isNeutral }
}

/** Identifies the version of a record. Every release sets `updated` when it changes a record's settings or origin. */
export function versionOf({ plural, record }: FileRecord): string {
  const time = ("updated" in record && record.updated) || ("created" in record && record.created)
  return `${plural}/${record.id}/${time}`
}

/**
 * Returns the digest with these records toggled by XOR: a record is added, or taken out if the digest already includes
 * it. The order of the records does not matter.
 */
export async function digestWith(digest: string, records: readonly FileRecord[]): Promise<string> {
  let sum = BigInt(`0x${digest}`)
  await forEachInSlices(records, (record) => {
    sum ^= Bun.hash.xxHash64(versionOf(record))
  })
  return sum.toString(16)
}
