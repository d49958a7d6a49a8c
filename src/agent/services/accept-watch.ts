/**
 * Corrects the TCP check of a service member by its accept queue. The kernel completes handshakes for a program that is
 * stopped or hung, and drops them for a program that is only busy. The queue is first in, first out, so a program has
 * accepted nothing exactly while the same connection stays at its head. The queue's length alone proves nothing.
 */
import type { Clock } from "../../base/clock.ts"
import { isShortage, tryUnlessShort } from "../../linux/errno.ts"
import type { Diagnostics } from "../../kernel/kernel.ts"
import type { NamespacePath } from "../../model/kernel/dataplane.ts"
import type { Verdict } from "../../model/services/findings.ts"

/** A program counts as stalled when the same connection has been at the head of its queue for this long. */
export const STALLED_AFTER_MS = 8_000
/** The shortest pauses between two readings of a queue that was empty, and of a queue that was not. */
const EMPTY_PAUSE_MS = 3_000
const WAITING_PAUSE_MS = 900
/** The kernel's ages do not tell the order of a burst, so any connection this close to the oldest may be the first. */
const SAME_AGE_MS = 250

export interface AcceptWatchOptions {
  clock: Pick<Clock, "monotonic">
  diagnostics: Pick<Diagnostics, "acceptQueue" | "unaccepted">
  /** The member's namespace, addresses and checked port. */
  listener: { ns: NamespacePath; addresses: readonly string[]; port: number }
}

export class AcceptWatch {
  #queue = { waiting: 0, isFull: false }
  #readAt = Number.NEGATIVE_INFINITY
  /** The connections at the head of the queue, and when they were last seen there. */
  #head: { ids: string[]; seenAt: number } | null = null
  #isStalled = false

  constructor(private readonly deps: AcceptWatchOptions) {}

  /** Runs the TCP check `connect`, and returns its corrected result. Null means that the last result stands. */
  async check(connect: () => Promise<Verdict | null>): Promise<Verdict | null> {
    try {
      return await this.#check(connect)
    } catch (error) {
      if (isShortage(error)) return null
      throw error
    }
  }

  async #check(connect: () => Promise<Verdict | null>): Promise<Verdict | null> {
    // The queue is read first, because the check's own connection waits in it for a moment.
    this.#readIfDue()
    const result = await connect()
    if (this.#isStalled) {
      const output = `tcp port ${this.deps.listener.port}: its program accepts no connections`
      return { isPassing: false, output, isStalled: true }
    }
    if (result === null || result.isPassing) return result
    // A full queue drops the check's SYN. The following readings tell whether the program is busy or stalled.
    return (this.#queue.isFull && this.#head !== null) || this.#isFullAndWatched() ? null : result
  }

  #readIfDue(): void {
    const now = this.deps.clock.monotonic()
    if (now - this.#readAt < (this.#queue.waiting === 0 ? EMPTY_PAUSE_MS : WAITING_PAUSE_MS)) return
    const before = this.#queue.waiting
    this.#readAt = now
    this.#queue = this.#readQueue()
    // The head is only looked up while the queue does not shrink, because that lists all connections of the port.
    if (before === 0 || this.#queue.waiting < before) {
      this.#head = null
      this.#isStalled = false
    } else if (this.#head === null || now - this.#head.seenAt >= STALLED_AFTER_MS) this.#readHead()
  }

  /** Returns whether the queue is full now, and holds a connection by which its progress can be judged. */
  #isFullAndWatched(): boolean {
    const queue = this.#readQueue()
    if (!queue.isFull) return false
    this.#queue = queue
    if (this.#head === null) this.#readHead()
    return this.#head !== null
  }

  #readQueue(): { waiting: number; isFull: boolean } {
    const { ns, addresses, port } = this.deps.listener
    return tryUnlessShort({ waiting: 0, isFull: false }, () => this.deps.diagnostics.acceptQueue(ns, addresses, port))
  }

  #readHead(): void {
    const { clock, diagnostics, listener } = this.deps
    const waiting = tryUnlessShort([], () => diagnostics.unaccepted(listener.ns, listener.port))
    const present = new Set(waiting.map(({ id }) => id))
    this.#isStalled = this.#head?.ids.every((id) => present.has(id)) ?? false
    const oldestMs = waiting.reduce((most, { ageMs }) => Math.max(most, ageMs), 0)
    const ids = waiting.filter(({ ageMs }) => ageMs > oldestMs - SAME_AGE_MS).map(({ id }) => id)
    this.#head = ids.length === 0 ? null : { ids, seenAt: clock.monotonic() }
  }
}
