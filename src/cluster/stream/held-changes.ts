/** The latest changes that all streams of a server receive and that no caller waits for, kept once for all of them. */
import type { Change, ChangeBatch } from "../../model/catalog.ts"

/** Batches that are kept for further streams until the next revision, so that they are encoded once. */
const SHARED_BATCHES_MAX = 64

export class HeldChanges {
  readonly #changes: Change[] = []
  /** The revision of each change. */
  readonly #sources: ChangeBatch[] = []
  #latest: ChangeBatch = { revision: 0, snapshot: false, changes: [] }
  readonly #shared = new Map<string, ChangeBatch>()

  /** The last revision that was added. */
  get revision(): number {
    return this.#latest.revision
  }

  /** Call with every revision, in order. `changes` are those of it that are held. */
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

  /** The changes after `revision`, as one batch at the last revision. */
  after(revision: number): ChangeBatch {
    return this.#merged(this.#indexAfter(revision), this.#changes.length, this.#latest)
  }

  /** The changes between two revisions, without those of either; null if there are none. */
  between(after: number, before: number): ChangeBatch | null {
    const [start, end] = [this.#indexAfter(after), this.#indexAfter(before - 1)]
    return start < end ? this.#merged(start, end, this.#sources[end - 1]!) : null
  }

  /** Call when all streams have this revision. */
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
    let [low, high] = [0, this.#sources.length]
    while (low < high) {
      const middle = (low + high) >>> 1
      if (this.#sources[middle]!.revision <= revision) low = middle + 1
      else high = middle
    }
    return low
  }
}
