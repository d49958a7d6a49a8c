/**
 * The possible states at one point of a history, each with the pending operations that led to it. Of two possibilities with the
 * same state only the better one is kept: the one that leaves at least the same operations open.
 */
import { isSubsetOf, type SortedSet } from "./sorted-set.ts"

/** A sequence of operations, linked from the last to the first. */
export interface Trail {
  index: number
  before: Trail | null
}

/** Operations are identified by their index in the order of invocation. */
export interface Possibility<State> {
  state: State
  /** Equal for equal states only. */
  key: string
  /** Operations that took effect and whose answer is still to come. */
  done: SortedSet
  /** Operations that may have taken effect or not, without a difference so far. */
  free: SortedSet
  /** Operations of unknown outcome that took effect; the others are free. */
  used: SortedSet
  trail: Trail | null
  /** The state before the free operations at the end of the trail; undefined if the last one was not free. */
  base: State | undefined
  /** False when a better possibility has replaced it. */
  kept: boolean
}

export class Frontier<State> {
  private readonly byState = new Map<string, Possibility<State>[]>()
  private count = 0

  get size(): number {
    return this.count
  }

  /** Adds a possibility and removes worse ones; false if an equally good one exists. */
  add(possibility: Possibility<State>): boolean {
    const same = this.byState.get(possibility.key)
    if (same === undefined) this.byState.set(possibility.key, [possibility])
    else {
      if (same.some((other) => isAsGood(other, possibility))) return false
      const rest = same.filter((other) => !isAsGood(possibility, other))
      if (rest.length < same.length) for (const other of same) other.kept = rest.includes(other)
      this.count += rest.length - same.length
      rest.push(possibility)
      this.byState.set(possibility.key, rest)
    }
    this.count += 1
    return true
  }

  *[Symbol.iterator](): Iterator<Possibility<State>> {
    for (const same of this.byState.values()) yield* same
  }
}

/** Whether `one` leaves at least the same operations open as `other`; their states are equal. */
function isAsGood<State>(one: Possibility<State>, other: Possibility<State>): boolean {
  return (
    isSubsetOf(one.used, other.used) &&
    isSubsetOf(one.done, other.done) &&
    isSubsetOf(other.free, one.free) &&
    other.done.every((index) => one.done.includes(index) || one.free.includes(index))
  )
}
