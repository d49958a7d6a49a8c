/**
 * Buffers the latest changes that go to all streams of a server but that no caller waits for. The changes are kept once
 * for all streams.
 */
import { partitionPoint } from "../../base/collections.ts"
import type { Change, ChangeBatch } from "../../model/cluster-state.ts"

/** The limit on merged batches that are cached until the next revision, so that several streams share one encoding. */
const SHARED_BATCHES_MAX = 64

export class HeldChanges {
  readonly #changes: Change[] = []
  /** The batch from which each entry of `#changes` came, which gives the entry's revision. */
  readonly #sources: ChangeBatch[] = []
  #latest: ChangeBatch = { revision: 0, snapshot: false, changes: [] }
  readonly #shared = new Map<string, ChangeBatch>()

  /** The last revision that was added. */
  get revision(): number {
    return this.#latest.revision
  }

  /**
   * Adds a revision. Call it with every revision, in order. `changes` are the changes of `source` that are held back.
   */
  add(source: ChangeBatch, changes: readonly Change[]): void {
    this.#latest = source
    this.#shared.clear()
    for (const change of changes) {
      this.#changes.push(change)
      this.#sources.push(source)
    }
  }

  countAfter(revision: number): number {
    return this.#changes.length - this.#indexAfter(revision)
  }

  /** Returns the held-back changes after `revision`, merged into one batch that has the last added revision. */
  after(revision: number): ChangeBatch {
    return this.#merged(this.#indexAfter(revision), this.#changes.length, this.#latest)
  }

  /** Returns the changes strictly between two revisions as one batch, or null if there are no such changes. */
  between(after: number, before: number): ChangeBatch | null {
    const start = this.#indexAfter(after)
    const end = this.#indexAfter(before - 1)
    return start < end ? this.#merged(start, end, this.#sources[end - 1]!) : null
  }

  /** Drops the changes up to this revision. Call it when all streams have received the revision. */
  dropUpTo(revision: number): void {
    const count = this.#indexAfter(revision)
    if (count === 0) return
    this.#changes.splice(0, count)
    this.#sources.splice(0, count)
    this.#shared.clear()
  }

  #merged(start: number, end: number, last: ChangeBatch): ChangeBatch {
    const key = `${start} ${last.revision}`
    const batch = this.#shared.get(key) ?? { ...last, changes: this.#changes.slice(start, end) }
    if (this.#shared.size < SHARED_BATCHES_MAX) this.#shared.set(key, batch)
    return batch
  }

  #indexAfter(revision: number): number {
    return partitionPoint(this.#sources, (source) => source.revision <= revision)
  }
}
