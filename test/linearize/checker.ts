/**
 * Linearizability checker (Herlihy and Wing 1990): decides whether overlapping operations can be ordered so that the model
 * allows the sequence and every operation takes effect between its invocation and its answer.
 *
 * It processes the history once, event by event, and keeps all possible states (just-in-time linearization, Lowe 2017). At an
 * answer, its operation must have taken effect: every possibility without it is extended by all sequences of pending
 * operations that end with it. If no possibility is left, the history is not linearizable.
 *
 * The depth-first search of Wing and Gong is faster when every outcome is known. With killed servers many are unknown, and it
 * uses up such operations early and needs them much later. Here a possibility that used fewer of them replaces one that used
 * more.
 */
import { Frontier, type Possibility, type Trail } from "./frontier.ts"
import type { Operation } from "./history.ts"
import type { Model } from "./model.ts"
import { has, minus, plus } from "./sorted-set.ts"

/** The verdict is `unknown` when one of these limits is reached. */
export interface SearchLimits {
  /** Most possibilities at one time. */
  maxStates: number
  /** Called regularly; true ends the search, for example after a timeout. */
  stop: () => boolean
}

export type Verdict = "linearizable" | "not" | "unknown"

export type Finding<Call, Answer, State> =
  { verdict: "linearizable" } | { verdict: "unknown" } | { verdict: "not"; blocked: Blocked<Call, Answer, State> }

export interface Blocked<Call, Answer, State> {
  /** A valid order of everything that was answered before `operation`. */
  order: Operation<Call, Answer>[]
  /** The operation that fits nowhere. */
  operation: Operation<Call, Answer>
  /** The states that were possible before it, the first few. */
  states: State[]
}

/** Attempts between two calls of `stop`. */
const ATTEMPTS_PER_STOP = 1024
const STATES_SHOWN_MAX = 8

class GaveUp extends Error {}

class Search<Call, Answer, State> {
  private readonly model: Model<Call, Answer, State>
  private readonly limits: SearchLimits
  /** In the order of invocation; an operation's index in it is its name. */
  private readonly operations: Operation<Call, Answer>[]
  private readonly calls: Call[]
  /** Invoked operations whose answer is still to come. */
  private pending: number[] = []
  /** Operations of unknown outcome that were invoked and may still take effect. */
  private readonly open = new Set<number>()
  /** The previous operation of unknown outcome with the same call, which can always take effect first. */
  private readonly twins = new Map<number, number>()
  private readonly lastCall = new Map<string, number>()
  private frontier = new Frontier<State>()
  private attempts = 0

  constructor(model: Model<Call, Answer, State>, operations: readonly Operation<Call, Answer>[], limits: SearchLimits) {
    this.model = model
    this.limits = limits
    this.operations = [...operations].sort((a, b) => a.invokedAt - b.invokedAt)
    this.calls = model.mergeUnreadWrites(this.operations)
    const start = { state: model.initial, key: model.key(model.initial), trail: null, base: undefined, kept: true }
    this.frontier.add({ ...start, done: [], free: [], used: [] })
  }

  run(): Finding<Call, Answer, State> {
    for (const { index, isAnswer } of eventsOf(this.operations)) {
      if (!isAnswer) this.invoke(index)
      else {
        const next = this.answer(index)
        if (next.size === 0) return { verdict: "not", blocked: this.blockedBy(index) }
        this.pending.splice(this.pending.indexOf(index), 1)
        this.frontier = next
        this.forget()
      }
    }
    return { verdict: "linearizable" }
  }

  private invoke(index: number): void {
    const operation = this.operations[index]!
    if (operation.answer === null) {
      const text = JSON.stringify(this.calls[index])
      const twin = this.lastCall.get(text)
      if (twin !== undefined) this.twins.set(index, twin)
      this.lastCall.set(text, index)
      this.open.add(index)
      return
    }
    this.pending.push(index)
    for (const possibility of this.frontier) this.freeIfIdle(possibility, index)
  }

  /** The possibilities after this answer. */
  private answer(index: number): Frontier<State> {
    const next = new Frontier<State>()
    const passed = new Frontier<State>()
    const queue = [...this.frontier]
    const isRead = this.model.isRead(this.calls[index]!, this.operations[index]!.answer!)
    for (let head = 0; head < queue.length; head++) {
      const possibility = queue[head]!
      if (!possibility.kept) continue
      const isFree = has(possibility.free, index)
      if (isFree || has(possibility.done, index)) {
        next.add({ ...possibility, done: minus(possibility.done, index), free: minus(possibility.free, index) })
        // A free write may also take effect now, at the latest.
        if (!isFree || isRead) continue
      }
      for (const successor of this.successors(possibility)) if (passed.add(successor)) queue.push(successor)
      if (next.size + passed.size > this.limits.maxStates) throw new GaveUp()
    }
    return next
  }

  private *successors(possibility: Possibility<State>): Generator<Possibility<State>> {
    for (const index of this.pending) {
      if (has(possibility.done, index)) continue
      const successor = this.successor(possibility, index, has(possibility.free, index))
      if (successor !== null) yield successor
    }
    for (const index of this.open) {
      const twin = this.twins.get(index)
      if (has(possibility.used, index) || (twin !== undefined && this.open.has(twin) && !has(possibility.used, twin)))
        continue
      const successor = this.successor(possibility, index, true)
      if (successor !== null) yield successor
    }
  }

  /** The possibility after one more operation; null if that is invalid or unnecessary. */
  private successor(before: Possibility<State>, index: number, wasFree: boolean): Possibility<State> | null {
    this.attempts += 1
    if (this.attempts % ATTEMPTS_PER_STOP === 0 && this.limits.stop()) throw new GaveUp()
    const call = this.calls[index]!
    const { answer } = this.operations[index]!
    const state = this.model.step(before.state, call, answer)
    if (state === undefined || (wasFree && this.model.covers(before.state, state))) return null
    if (before.base !== undefined) {
      const fromBase = this.model.step(before.base, call, answer)
      if (fromBase !== undefined && this.model.covers(fromBase, state)) return null
    }
    const after: Possibility<State> = {
      state,
      key: this.model.key(state),
      done: answer === null ? before.done : plus(before.done, index),
      free: minus(before.free, index),
      used: answer === null ? plus(before.used, index) : before.used,
      trail: before.trail,
      base: wasFree ? (before.base ?? before.state) : undefined,
      kept: true,
    }
    return this.settle(after, index) ? after : null
  }

  /** Adds the operation to the trail and marks operations that are free now; false if a pending one can no longer take effect. */
  private settle(after: Possibility<State>, index: number): boolean {
    const others = this.pending.filter((other) => !has(after.done, other))
    const isBlind = this.isBlind(index)
    for (const other of others) {
      if (isBlind && this.isBlind(other)) setFree(after, other)
      if (!has(after.free, other) && this.isTooLate(after.state, other)) return false
    }
    after.trail = { index, before: after.trail }
    for (const other of others) this.freeIfIdle(after, other)
    return true
  }

  /** Drops operations of unknown outcome that can no longer have an effect, and merges possibilities that differ only in them. */
  private forget(): void {
    const past = [...this.open].filter((index) => !this.hasFuture(index))
    if (past.length === 0) return
    for (const index of past) this.open.delete(index)
    const merged = new Frontier<State>()
    for (const possibility of this.frontier) merged.add({ ...possibility, used: past.reduce(minus, possibility.used) })
    this.frontier = merged
  }

  private hasFuture(index: number): boolean {
    for (const { used, state } of this.frontier) if (!has(used, index) && !this.isTooLate(state, index)) return true
    return false
  }

  private isBlind(index: number): boolean {
    return this.model.isBlind(this.calls[index]!, this.operations[index]!.answer)
  }

  private isTooLate(state: State, index: number): boolean {
    return this.model.isTooLate(state, this.calls[index]!, this.operations[index]!.answer)
  }

  /**
   * Marks an operation that would not change the state as free: it may count as done now or later. It may depend on the
   * current state, so the operations that led to it are no longer unnecessary.
   */
  private freeIfIdle(possibility: Possibility<State>, index: number): void {
    if (has(possibility.done, index) || has(possibility.free, index)) return
    const call = this.calls[index]!
    const { answer } = this.operations[index]!
    const state = this.model.step(possibility.state, call, answer)
    if (state === undefined || !this.model.covers(state, possibility.state)) return
    setFree(possibility, index)
    possibility.base = undefined
  }

  private blockedBy(index: number): Blocked<Call, Answer, State> {
    const possibilities = [...this.frontier]
    const states = new Map(possibilities.map(({ key, state }) => [key, state]))
    return {
      order: orderOf(possibilities[0]!.trail).map((placed) => this.operations[placed]!),
      operation: this.operations[index]!,
      states: [...states.values()].slice(0, STATES_SHOWN_MAX),
    }
  }
}

function setFree<State>(possibility: Possibility<State>, index: number): void {
  if (has(possibility.free, index)) return
  possibility.free = plus(possibility.free, index)
  possibility.trail = { index, before: possibility.trail }
}

/** A free operation that took effect later is on the trail twice; the later position counts. */
function orderOf(trail: Trail | null): number[] {
  const backwards = new Set<number>()
  for (let at = trail; at !== null; at = at.before) backwards.add(at.index)
  return [...backwards].reverse()
}

/** At equal positions the invocation comes first: the operations overlap. */
function eventsOf<C, A>(operations: readonly Operation<C, A>[]): { index: number; isAnswer: boolean }[] {
  const events = operations.flatMap(({ answer, invokedAt, returnedAt }, index) => {
    const invocation = { index, isAnswer: false, at: invokedAt }
    return answer === null ? [invocation] : [invocation, { index, isAnswer: true, at: returnedAt }]
  })
  return events.sort((a, b) => a.at - b.at || Number(a.isAnswer) - Number(b.isAnswer))
}

/** Checks the operations; the verdict is "unknown" if a limit was reached. */
export function check<Call, Answer, State>(
  model: Model<Call, Answer, State>,
  operations: readonly Operation<Call, Answer>[],
  limits: SearchLimits,
): Finding<Call, Answer, State> {
  try {
    return new Search(model, operations, limits).run()
  } catch (error) {
    if (error instanceof GaveUp) return { verdict: "unknown" }
    throw error
  }
}
