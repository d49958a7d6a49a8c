/**
 * Watches: calls each watcher once for every revision that touches its prefix, in order and without gaps. A bounded
 * history lets a watch start at an earlier revision. A prefix tree finds the watchers of a changed key, so a write
 * costs nothing for the others.
 */
import { assert } from "../../base/assert.ts"
import { partitionPoint } from "../../base/collections.ts"
import { OvlError } from "../../base/errors.ts"
import { WATCH_HISTORY_MAX_EVENTS, WATCHERS_MAX } from "../limits.ts"
import type { Watch, WatchBatch, WatchEvent } from "../store.ts"
import { storeBusy } from "../errors.ts"
import { PrefixTrie } from "./prefix-trie.ts"

/** The most bytes that the history of watches holds. */
const WATCH_HISTORY_MAX_BYTES = 16_777_216

interface Watcher {
  prefix: string
  /** The last revision that was delivered, or from which the watch starts. */
  seen: number
  /** True until the watcher has received the past revisions that it asked for; live batches are skipped until then. */
  behind: boolean
  closed: boolean
  onBatch: (batch: WatchBatch) => void
  onEnd: (error: OvlError) => void
}

export class Watches {
  readonly #trie = new PrefixTrie<Watcher>()
  readonly #history: HistoryRing
  #closed: OvlError | null = null

  /** `revision` is the earliest revision from which a watch can start: only later changes are kept for replay. */
  constructor(revision: number) {
    this.#history = new HistoryRing(revision)
  }

  /**
   * Adds a watch, and calls no callback before it has returned. Throws `store_busy` if there are already WATCHERS_MAX.
   */
  add(
    prefix: string,
    fromRevision: number,
    onBatch: (batch: WatchBatch) => void,
    onEnd: (error: OvlError) => void,
  ): Watch {
    if (this.#trie.size >= WATCHERS_MAX) throw storeBusy(`there are already ${WATCHERS_MAX} watches`)
    const watcher: Watcher = { prefix, seen: fromRevision, behind: true, closed: false, onBatch, onEnd }
    this.#trie.add(prefix, watcher)
    queueMicrotask(() => this.#catchUp(watcher))
    return { close: () => this.#remove(watcher) }
  }

  /** Delivers the changes of one committed revision. Revisions come in order. */
  publish(batch: WatchBatch): void {
    this.#history.push(batch)
    // Watchers of one prefix share a batch.
    let eventsOf: Map<Iterable<Watcher>, WatchEvent[]> | undefined
    for (const event of batch.events)
      this.#trie.visit(event.key, (watchers) => {
        eventsOf ??= new Map()
        const events = eventsOf.get(watchers)
        if (events) events.push(event)
        else eventsOf.set(watchers, [event])
      })
    for (const [watchers, events] of eventsOf ?? []) {
      const shared = { revision: batch.revision, events }
      for (const watcher of [...watchers]) this.#deliver(watcher, shared)
    }
  }

  /**
   * Ends all watches with `compacted`, because `revision` changed too much to be delivered. Watchers must read again.
   */
  endAllCompacted(revision: number): void {
    const error = compactedError(this.#history.floor, revision)
    this.#history.restart(revision)
    for (const watcher of [...this.#trie.values()]) this.#end(watcher, error)
  }

  /** Ends all watches with `error`. */
  close(error: OvlError): void {
    this.#closed = error
    for (const watcher of [...this.#trie.values()]) this.#end(watcher, error)
  }

  #catchUp(watcher: Watcher): void {
    if (watcher.closed) return
    if (this.#closed) return this.#end(watcher, this.#closed)
    if (watcher.seen < this.#history.floor) return this.#end(watcher, compactedError(watcher.seen, this.#history.floor))
    // Callbacks cannot commit anything at once, so the history does not change during the loop.
    const missed = this.#history.after(watcher.seen)
    watcher.behind = false
    for (const { revision, events } of missed) {
      const matching = events.filter((event) => event.key.startsWith(watcher.prefix))
      if (matching.length > 0) this.#deliver(watcher, { revision, events: matching })
    }
  }

  #deliver(watcher: Watcher, batch: WatchBatch): void {
    if (watcher.closed || watcher.behind || batch.revision <= watcher.seen) return
    watcher.seen = batch.revision
    try {
      watcher.onBatch(batch)
    } catch (error) {
      // An exception of a callback is a bug of its owner: it ends the process, but not in the middle of a commit.
      queueMicrotask(() => {
        throw error
      })
    }
  }

  #end(watcher: Watcher, error: OvlError): void {
    if (watcher.closed) return
    this.#remove(watcher)
    watcher.onEnd(error)
  }

  #remove(watcher: Watcher): void {
    if (watcher.closed) return
    watcher.closed = true
    this.#trie.remove(watcher.prefix, watcher)
  }
}

function compactedError(from: number, floor: number): OvlError {
  return new OvlError("compacted", `cannot watch from revision ${from}: the history starts at revision ${floor}`, {
    hint: "read the range again and watch from its revision",
  })
}

/** The latest batches, limited by number of events and size. */
class HistoryRing {
  /** Watches can start from this revision on. */
  floor: number
  #batches: (WatchBatch & { bytes: number })[] = []
  /** The index of the oldest batch. The slots before it are removed from the array later, many at once. */
  #head = 0
  #events = 0
  #bytes = 0

  constructor(floor: number) {
    this.floor = floor
  }

  push(batch: WatchBatch): void {
    const last = this.#batches.at(-1)
    assert(batch.revision > (last?.revision ?? this.floor), "revision published out of order", batch.revision)
    const bytes = batch.events.reduce((sum, event) => sum + event.key.length + (event.entry?.value.length ?? 0), 0)
    this.#batches.push({ revision: batch.revision, events: batch.events, bytes })
    this.#events += batch.events.length
    this.#bytes += bytes
    while (this.#events > WATCH_HISTORY_MAX_EVENTS || this.#bytes > WATCH_HISTORY_MAX_BYTES) this.#dropOldest()
    if (this.#head > 1_024 && this.#head * 2 > this.#batches.length) {
      this.#batches = this.#batches.slice(this.#head)
      this.#head = 0
    }
  }

  restart(floor: number): void {
    this.floor = floor
    this.#batches = []
    this.#head = 0
    this.#events = 0
    this.#bytes = 0
  }

  /** Returns the batches after `revision`. */
  after(revision: number): WatchBatch[] {
    const first = partitionPoint(this.#batches, (batch) => batch.revision <= revision)
    return this.#batches.slice(Math.max(first, this.#head))
  }

  #dropOldest(): void {
    const oldest = this.#batches[this.#head]!
    this.#batches[this.#head++] = { revision: oldest.revision, events: [], bytes: 0 }
    this.floor = oldest.revision
    this.#events -= oldest.events.length
    this.#bytes -= oldest.bytes
  }
}
