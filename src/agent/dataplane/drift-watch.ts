/**
 * Detects changes that others make in the kernel, and has only the touched namespaces checked. The kernel's
 * notifications wake it. Changes that arrive together are one check, done in slices so that other work runs
 * in between; after an expensive check it pauses, so that a busy host is not slowed down further.
 */
import { aligned, Timer } from "../../base/clock.ts"
import { asOvlError } from "../../base/errors.ts"
import type { Kernel, KernelWatch, KernelChanges } from "../../kernel/kernel.ts"
import { HOST_NAMESPACE, isHiddenPath, type NamespacePath } from "../../model/kernel/dataplane.ts"
import type { AgentContext } from "../components.ts"
import type { Removals } from "./removals.ts"
import { BUSY_RETRY_MS } from "./scrubber.ts"

/** Time from a notification until it is read, together with those that follow it. */
const GATHER_MS = 100
/** Time between two checks of state without notifications: namespace mounts and sysctls. */
const POLLED_STATE_INTERVAL_MS = 1_000
/** Changes made while this node was writing itself are checked after this time, once for many writes. */
const OWN_CHANGE_DELAY_MS = 1_000
/** Namespaces checked in one slice: few, as requests wait meanwhile, but more once checks are LATE_MS overdue. */
const NAMESPACES_PER_SLICE = 2
const NAMESPACES_PER_LATE_SLICE = 16
const LATE_MS = 300
/** The pause between two slices, in which other work runs. */
const SLICE_PAUSE_MS = 1
/** After a check that took N ms, the next one waits for factor * N ms, at most WATCH_PAUSE_MAX_MS. */
const WATCH_PAUSE_FACTOR = 10
const WATCH_PAUSE_MAX_MS = 1_000

export interface DriftWatchOptions extends Pick<AgentContext, "clock" | "log"> {
  kernel: Pick<Kernel, "watch">
  /** Namespaces to watch, besides the host's own. */
  namespaces: () => ReadonlySet<NamespacePath>
  /** A check blocks while it completes the running ones. */
  removals?: Pick<Removals, "isBusy" | "isLarge">
  /** Checks and repairs these namespaces and, with `rules`, the host's firewall. `egressPorts`: as in `KernelChanges`. */
  check: (namespaces: ReadonlySet<NamespacePath>, rules: boolean, egressPorts: boolean) => void
  /** Checks and repairs everything. */
  checkAll: () => void
}

export class DriftWatch {
  readonly #o: DriftWatchOptions
  #kernel: KernelWatch | null = null
  readonly #timer: Timer
  #followed: ReadonlySet<NamespacePath> = new Set()
  /** Times on the monotonic clock. */
  #nextTurn = Number.POSITIVE_INFINITY
  #nextPoll = 0
  /** No check before this time of the monotonic clock. */
  #pausedUntil = 0
  /** Time spent in the slices of an unfinished check. */
  #spentMs = 0
  /** Namespaces to check, and when. */
  readonly #due = new Map<NamespacePath, number>()
  #rulesDue = Number.POSITIVE_INFINITY
  #egressPortsDue = false
  /** When the turn that is waiting for removals was due. */
  #waitingSince = Number.POSITIVE_INFINITY
  #needsFullCheck = false
  #failing = false
  readonly #hostListeners = new Set<() => void>()

  constructor(options: DriftWatchOptions) {
    this.#o = options
    this.#timer = new Timer(options.clock, () => this.#turn())
  }

  /** Reports changes from now on. Earlier ones are found by a full reconcile. */
  start(): void {
    this.#kernel = this.#o.kernel.watch()
    this.#nextPoll = this.#o.clock.monotonic() + POLLED_STATE_INTERVAL_MS
    this.#turnWithin(GATHER_MS)
  }

  /** Calls `listener` when something changed in the host's own namespace, such as its addresses. */
  onHostChange(listener: () => void): void {
    this.#hostListeners.add(listener)
  }

  close(): void {
    this.#timer.cancel()
    this.#hostListeners.clear()
    this.#kernel?.close()
    this.#kernel = null
  }

  /** Keeps an earlier turn. */
  #turnWithin(ms: number): void {
    const when = this.#o.clock.monotonic() + ms
    if (this.#kernel === null || when >= this.#nextTurn) return
    this.#nextTurn = when
    this.#timer.set(Math.ceil(ms))
  }

  #turn(): void {
    this.#nextTurn = Number.POSITIVE_INFINITY
    if (this.#waitsForRemovals()) return this.#turnWithin(BUSY_RETRY_MS)
    this.#waitingSince = Number.POSITIVE_INFINITY
    try {
      if (this.#spentMs === 0) this.#readChanges()
      if (this.#checkDue()) this.#turnWithin(SLICE_PAUSE_MS)
      else this.#sleep()
      this.#failing = false
    } catch (error) {
      if (!this.#failing) this.#o.log.error("cannot read kernel notifications", { why: asOvlError(error).message })
      this.#failing = true
      // Changes may have been missed.
      this.#needsFullCheck = true
      this.#spentMs = 0
      this.#turnWithin(POLLED_STATE_INTERVAL_MS)
    }
  }

  /** For small ones only until the turn or a check is LATE_MS overdue: they may follow each other without a pause. */
  #waitsForRemovals(): boolean {
    const { removals } = this.#o
    if (!removals?.isBusy) return false
    if (removals.isLarge) return true
    const now = this.#o.clock.monotonic()
    this.#waitingSince = Math.min(this.#waitingSince, now)
    return now - Math.min(this.#waitingSince, this.#rulesDue, ...this.#due.values()) < LATE_MS
  }

  /** Until the next notification, scheduled check or poll. */
  #sleep(): void {
    const isWaiting = this.#needsFullCheck || this.#due.size > 0 || this.#rulesDue < Number.POSITIVE_INFINITY
    if (isWaiting) return this.#turnWithin(GATHER_MS)
    this.#turnWithin(Math.max(0, this.#nextPoll - this.#o.clock.monotonic()))
    this.#kernel?.whenChanged(() => this.#turnWithin(GATHER_MS))
  }

  #readChanges(): void {
    const watch = this.#kernel!
    const now = this.#o.clock.monotonic()
    this.#follow(watch, now)
    this.#scheduleTouched(watch.read(), now)
    if (now < this.#nextPoll) return
    this.#nextPoll = Math.floor(this.#o.clock.monotonic()) + aligned(this.#o.clock, POLLED_STATE_INTERVAL_MS)
    this.#scheduleTouched(watch.poll(), now)
  }

  /** Changes before the watch began were not reported, so new namespaces are checked once. */
  #follow(watch: KernelWatch, now: number): void {
    const namespaces = this.#o.namespaces()
    if (namespaces === this.#followed) return
    const added = [...namespaces.difference(this.#followed)]
    watch.follow(namespaces)
    this.#followed = namespaces
    for (const path of added) this.#schedule(path, now + OWN_CHANGE_DELAY_MS)
    for (const path of this.#due.keys()) if (path !== HOST_NAMESPACE && !namespaces.has(path)) this.#due.delete(path)
  }

  #scheduleTouched(
    { byOthers, byUs, rules, egressPorts = false, eventsLost: everything }: KernelChanges,
    now: number,
  ): void {
    for (const path of byOthers) this.#schedule(path, now)
    for (const path of byUs) this.#schedule(path, now + OWN_CHANGE_DELAY_MS)
    if (rules !== null) this.#rulesDue = Math.min(this.#rulesDue, rules === "us" ? now + OWN_CHANGE_DELAY_MS : now)
    this.#egressPortsDue ||= egressPorts
    this.#needsFullCheck ||= everything
  }

  /** Keeps an earlier time, so that a busy namespace is not postponed for ever. */
  #schedule(path: NamespacePath, when: number): void {
    this.#due.set(path, Math.min(this.#due.get(path) ?? Number.POSITIVE_INFINITY, when))
  }

  #checkDue(): boolean {
    const { clock } = this.#o
    const now = clock.monotonic()
    if (now < this.#pausedUntil) return false
    const { namespaces, more } = this.#slice(now)
    const rules = this.#rulesDue <= now
    if (!this.#needsFullCheck && !rules && namespaces.size === 0) return false
    for (const path of namespaces) this.#due.delete(path)
    if (rules) this.#rulesDue = Number.POSITIVE_INFINITY
    if (this.#needsFullCheck || namespaces.has(HOST_NAMESPACE)) for (const listener of this.#hostListeners) listener()
    if (this.#needsFullCheck) this.#o.checkAll()
    else this.#o.check(namespaces, rules, this.#egressPortsDue)
    if (namespaces.has(HOST_NAMESPACE)) this.#egressPortsDue = false
    this.#needsFullCheck = false
    const end = clock.monotonic()
    this.#spentMs += end - now
    if (more) return true
    this.#pausedUntil = end + Math.min(this.#spentMs * WATCH_PAUSE_FACTOR, WATCH_PAUSE_MAX_MS)
    this.#spentMs = 0
    return false
  }

  /** The namespaces of one slice: at most one bridge's, which may have many ports, and a few workloads'. */
  #slice(now: number): { namespaces: Set<NamespacePath>; more: boolean } {
    const namespaces = new Set<NamespacePath>()
    let bridges = 0
    for (const [path, when] of this.#due) {
      if (when > now) continue
      const isBridge = path === HOST_NAMESPACE || isHiddenPath(path)
      const limit = now - when < LATE_MS ? NAMESPACES_PER_SLICE : NAMESPACES_PER_LATE_SLICE
      if (namespaces.size >= limit || (isBridge && bridges > 0)) return { namespaces, more: true }
      namespaces.add(path)
      if (isBridge) bridges++
    }
    return { namespaces, more: false }
  }
}

// The namespaces in which this node has objects: those of its networks and those of its workloads.

export class WatchedNamespaces {
  #hidden = ""
  #workloads: ReadonlySet<NamespacePath> | null = null
  #all: ReadonlySet<NamespacePath> = new Set()

  /** Returns the same set for the same `hidden` paths and the identical `workloads`. */
  of(hidden: readonly NamespacePath[], workloads: ReadonlySet<NamespacePath>): ReadonlySet<NamespacePath> {
    const text = hidden.join()
    if (text !== this.#hidden || workloads !== this.#workloads) this.#all = workloads.union(new Set(hidden))
    this.#hidden = text
    this.#workloads = workloads
    return this.#all
  }
}
