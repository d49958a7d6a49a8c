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
import { takeThisTurn } from "./jobs.ts"
import { BUSY_RETRY_MS, type Removals } from "./removals.ts"

/** A notification is read this long after it has arrived, together with those that follow it. */
const GATHER_MS = 100
/** The time between two polls of what the kernel does not report: the mounts of namespaces, and sysctls. */
const POLLED_STATE_INTERVAL_MS = 1_000
/** Changes made while this node was writing itself are checked after this time, once for many writes. */
const OWN_CHANGE_DELAY_MS = 1_000
/** One slice checks few namespaces, because requests wait meanwhile. It takes more once checks are LATE_MS overdue. */
const NAMESPACES_PER_SLICE = 2
const NAMESPACES_PER_LATE_SLICE = 16
const LATE_MS = 300
/** Following more new namespaces than this, as after the daemon's start, is a slice of its own. */
const FOLLOWED_WITH_CHECK_MAX = 64
/** The pause between two slices, in which other work runs. */
const SLICE_PAUSE_MS = 1
/** After a check that took N ms, the next one waits for factor * N ms, at most WATCH_PAUSE_MAX_MS. */
const WATCH_PAUSE_FACTOR = 10
const WATCH_PAUSE_MAX_MS = 1_000

export interface DriftWatchOptions extends Pick<AgentContext, "clock" | "log"> {
  kernel: Pick<Kernel, "watch">
  /** Returns the namespaces to watch, besides the host's own. */
  namespaces: () => ReadonlySet<NamespacePath>
  /** The watch waits for running removals, because a check would block until it has completed them. */
  removals: Pick<Removals, "isBusy" | "isLarge">
  /** Returns true while the watch has to let other work run, because a large reconcile has just ended. */
  isPaused: () => boolean
  /**
   * Checks and repairs these namespaces and, with `rules`, the host's firewall. `egressPorts` is true if a change on the
   * host may concern ports of the egress bridge.
   */
  check: (namespaces: ReadonlySet<NamespacePath>, rules: boolean, egressPorts: boolean) => void
  /** Checks and repairs everything. */
  checkAll: () => void
}

export class DriftWatch {
  #kernel: KernelWatch | null = null
  readonly #timer: Timer
  #followed: ReadonlySet<NamespacePath> = new Set()
  /** When the watch next wakes to read notifications and run due checks (a turn), on the monotonic clock. */
  #nextTurn = Number.POSITIVE_INFINITY
  /** The time of the next poll, on the monotonic clock. */
  #nextPoll = 0
  /** No check begins before this time of the monotonic clock. */
  #pausedUntil = 0
  /** The time that the slices of an unfinished check have taken so far. */
  #spentMs = 0
  /** The namespaces to check, each with the time at which its check is due. */
  readonly #due = new Map<NamespacePath, number>()
  #rulesDue = Number.POSITIVE_INFINITY
  #egressPortsDue = false
  /** The time since which a turn has been waiting for removals. It is infinite while no turn waits. */
  #waitingSince = Number.POSITIVE_INFINITY
  #needsFullCheck = false
  #failing = false
  readonly #hostListeners = new Set<() => void>()
  readonly #foreignChangeListeners = new Set<() => void>()

  constructor(private readonly deps: DriftWatchOptions) {
    this.#timer = new Timer(deps.clock, () => this.#turn())
  }

  /** Watches for changes from now on. Earlier changes are left to a full reconcile. */
  start(): void {
    this.#kernel = this.deps.kernel.watch()
    this.#nextPoll = this.deps.clock.monotonic() + POLLED_STATE_INTERVAL_MS
    this.#turnWithin(GATHER_MS)
  }

  /** Calls `listener` when something changed in the host's own namespace, such as its addresses. */
  onHostChange(listener: () => void): void {
    this.#hostListeners.add(listener)
  }

  /** Calls `listener` when another program has changed the host's own namespace or its firewall. */
  onForeignChange(listener: () => void): void {
    this.#foreignChangeListeners.add(listener)
  }

  close(): void {
    this.#timer.cancel()
    this.#hostListeners.clear()
    this.#kernel?.close()
    this.#kernel = null
  }

  /** Wakes the watch after `ms`, unless it is set to wake earlier already. */
  #turnWithin(ms: number): void {
    const when = this.deps.clock.monotonic() + ms
    if (this.#kernel === null || when >= this.#nextTurn) return
    this.#nextTurn = when
    this.#timer.set(Math.ceil(ms))
  }

  #turn(): void {
    this.#nextTurn = Number.POSITIVE_INFINITY
    if (this.deps.isPaused() || this.#waitsForRemovals()) return this.#turnWithin(BUSY_RETRY_MS)
    this.#waitingSince = Number.POSITIVE_INFINITY
    try {
      const followed = this.#followed.size
      if (this.#spentMs === 0) this.#readChanges()
      takeThisTurn()
      if (this.#followed.size - followed > FOLLOWED_WITH_CHECK_MAX || this.#checkDue()) this.#turnWithin(SLICE_PAUSE_MS)
      else this.#sleep()
      this.#failing = false
    } catch (error) {
      if (!this.#failing) this.deps.log.error("cannot read kernel notifications", { why: asOvlError(error).message })
      this.#failing = true
      // Changes may have been missed, so the next turn checks everything.
      this.#needsFullCheck = true
      this.#spentMs = 0
      this.#turnWithin(POLLED_STATE_INTERVAL_MS)
    }
  }

  /**
   * Returns true if the watch has to wait for links that are being deleted. Small removals may follow each other
   * without a pause, so it waits for them only until its wake-up or a check is LATE_MS overdue.
   */
  #waitsForRemovals(): boolean {
    const { removals } = this.deps
    if (!removals.isBusy) return false
    if (removals.isLarge) return true
    const now = this.deps.clock.monotonic()
    this.#waitingSince = Math.min(this.#waitingSince, now)
    return now - Math.min(this.#waitingSince, this.#rulesDue, ...this.#due.values()) < LATE_MS
  }

  /** Schedules the next turn for the next notification, due check or poll, whichever comes first. */
  #sleep(): void {
    const isWaiting = this.#needsFullCheck || this.#due.size > 0 || this.#rulesDue < Number.POSITIVE_INFINITY
    if (isWaiting) return this.#turnWithin(GATHER_MS)
    this.#turnWithin(Math.max(0, this.#nextPoll - this.deps.clock.monotonic()))
    this.#kernel?.whenChanged(() => this.#turnWithin(GATHER_MS))
  }

  #readChanges(): void {
    const watch = this.#kernel!
    const now = this.deps.clock.monotonic()
    this.#follow(watch, now)
    this.#scheduleTouched(watch.read(), now)
    if (now < this.#nextPoll) return
    // The clock is read after the delay is known. A poll that is even 1 ms early is out of step for ten intervals.
    const delayMs = aligned(this.deps.clock, POLLED_STATE_INTERVAL_MS)
    this.#nextPoll = Math.floor(this.deps.clock.monotonic()) + delayMs
    this.#scheduleTouched(watch.poll(), now)
  }

  /** Changes before the watch began were not reported, so new namespaces are checked once. */
  #follow(watch: KernelWatch, now: number): void {
    const namespaces = this.deps.namespaces()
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
    if (everything || rules === "others" || byOthers.has(HOST_NAMESPACE))
      for (const listener of this.#foreignChangeListeners) listener()
    this.#egressPortsDue ||= egressPorts
    this.#needsFullCheck ||= everything
  }

  /** Schedules the check of a namespace. An earlier time stays, so that a busy namespace is not postponed for ever. */
  #schedule(path: NamespacePath, when: number): void {
    this.#due.set(path, Math.min(this.#due.get(path) ?? Number.POSITIVE_INFINITY, when))
  }

  #checkDue(): boolean {
    const { clock } = this.deps
    const now = clock.monotonic()
    if (now < this.#pausedUntil) return false
    const { namespaces, more } = this.#slice(now)
    const rules = this.#rulesDue <= now
    if (!this.#needsFullCheck && !rules && namespaces.size === 0) return false
    for (const path of namespaces) this.#due.delete(path)
    if (rules) this.#rulesDue = Number.POSITIVE_INFINITY
    if (this.#needsFullCheck || namespaces.has(HOST_NAMESPACE)) for (const listener of this.#hostListeners) listener()
    if (this.#needsFullCheck) this.deps.checkAll()
    else this.deps.check(namespaces, rules, this.#egressPortsDue)
    if (namespaces.has(HOST_NAMESPACE)) this.#egressPortsDue = false
    this.#needsFullCheck = false
    const end = clock.monotonic()
    this.#spentMs += end - now
    if (more) return true
    this.#pausedUntil = end + Math.min(this.#spentMs * WATCH_PAUSE_FACTOR, WATCH_PAUSE_MAX_MS)
    this.#spentMs = 0
    return false
  }

  /** Chooses the namespaces of one slice: at most one bridge's, which may have many ports, and a few workloads'. */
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

/** Joins the namespaces of this node's networks and those of its workloads into one set. */
export class WatchedNamespaces {
  #hidden = ""
  #workloads: ReadonlySet<NamespacePath> | null = null
  #all: ReadonlySet<NamespacePath> = new Set()

  /**
   * Returns the paths of the networks' namespaces (`hidden`) and of the workloads' as one set. The set is the same
   * object for equal `hidden` paths and the identical `workloads`.
   */
  of(hidden: readonly NamespacePath[], workloads: ReadonlySet<NamespacePath>): ReadonlySet<NamespacePath> {
    const text = hidden.join()
    if (text !== this.#hidden || workloads !== this.#workloads) this.#all = workloads.union(new Set(hidden))
    this.#hidden = text
    this.#workloads = workloads
    return this.#all
  }
}
