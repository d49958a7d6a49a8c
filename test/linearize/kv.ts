/**
 * Model of one key of ovl's store: get, put, delete and compare-and-set by revision. A change gives the key the next revision
 * of the store; putting the same value and deleting a missing key change nothing.
 *
 * Not every answer has the revision of a change (`PUT /v1/kv` returns only `true`), so the state has a range of possible
 * revisions, and excluded ones. Revisions belong to the whole store, so the next one of a key may be any greater number;
 * `revisions.ts` compares them across keys.
 */
import type { Operation } from "./history.ts"
import type { Model } from "./model.ts"

export type KvCall =
  | { op: "get"; key: string }
  | { op: "put"; key: string; value: string }
  | { op: "delete"; key: string }
  /** `expected` 0: only if the key does not exist. */
  | { op: "cas"; key: string; expected: number; value: string }

/**
 * get: `value`, null for a missing key, and the revision of its last change. put, delete and a successful cas: the revision of
 * the change, or the current one of the store if nothing changed.
 */
export interface KvAnswer {
  value?: string | null
  swapped?: boolean
  revision?: number
}

export interface KeyState {
  /** Null if the key does not exist. */
  value: string | null
  /** The revision of the last change is in `low`..`high` and not in `exclusions`. Both are 0 for a missing key. */
  low: number
  high: number
  not: readonly number[]
  /** Lower bound of the store's revision; the next change has a greater one. */
  reached: number
}

const ABSENT: KeyState = { value: null, low: 0, high: 0, not: [], reached: 0 }

function changed(state: KeyState, value: string | null, revision: number | undefined): KeyState | undefined {
  if (revision !== undefined && revision <= state.reached) return undefined
  const low = revision ?? state.reached + 1
  if (value === null) return { ...ABSENT, reached: low }
  return { value, low, high: revision ?? Number.POSITIVE_INFINITY, not: [], reached: low }
}

/** Nothing changed; `revision` is the current one of the store. */
function unchanged(state: KeyState, revision: number | undefined): KeyState | undefined {
  if (revision === undefined) return state
  if (revision < state.reached) return undefined
  return narrowed({ ...state, high: Math.min(state.high, revision), reached: revision })
}

/** Removes excluded revisions from the ends of the range; undefined if nothing is left. */
function narrowed(state: KeyState): KeyState | undefined {
  let { low, high } = state
  while (low <= high && state.not.includes(low)) low += 1
  while (low <= high && state.not.includes(high)) high -= 1
  if (low > high) return undefined
  const exclusions = state.not.filter((revision) => revision > low && revision < high)
  return { ...state, low, high, not: exclusions, reached: Math.max(state.reached, low) }
}

/** The key has this revision. */
function pinned(state: KeyState, revision: number): KeyState | undefined {
  if (revision < state.low || revision > state.high || state.not.includes(revision)) return undefined
  return { ...state, low: revision, high: revision, not: [], reached: Math.max(state.reached, revision) }
}

/** The key has another revision. */
function excluded(state: KeyState, revision: number): KeyState | undefined {
  if (revision < state.low || revision > state.high || state.not.includes(revision)) return state
  return narrowed({ ...state, not: [...state.not, revision].sort((a, b) => a - b) })
}

function put(state: KeyState, value: string, revision: number | undefined): KeyState | undefined {
  return value === state.value ? unchanged(state, revision) : changed(state, value, revision)
}

function get(state: KeyState, answer: KvAnswer): KeyState | undefined {
  if (answer.value !== state.value) return undefined
  return state.value === null || answer.revision === undefined ? state : pinned(state, answer.revision)
}

/** The state with the result of a comparison taken into account, or undefined if it is impossible. */
function compared(state: KeyState, expected: number, equal: boolean): KeyState | undefined {
  if (expected === 0 || state.value === null)
    return (expected === 0 && state.value === null) === equal ? state : undefined
  return equal ? pinned(state, expected) : excluded(state, expected)
}

function step(state: KeyState, call: KvCall, answer: KvAnswer | null): KeyState | undefined {
  switch (call.op) {
    case "get":
      return answer === null ? state : get(state, answer)
    case "put":
      return put(state, call.value, answer?.revision)
    case "delete":
      return state.value === null ? unchanged(state, answer?.revision) : changed(state, null, answer?.revision)
    case "cas": {
      const before = compared(state, call.expected, answer?.swapped ?? true)
      if (answer === null) return before === undefined ? state : put(before, call.value, undefined)
      return before !== undefined && answer.swapped ? put(before, call.value, answer.revision) : before
    }
  }
}

/** An answer with a revision below the current lower bound is impossible from now on. */
function isTooLate(state: KeyState, call: KvCall, answer: KvAnswer | null): boolean {
  const lowest = state.value === null ? state.reached + 1 : state.low
  if (answer === null) return call.op === "get" || (call.op === "cas" && call.expected > 0 && call.expected < lowest)
  if (answer.revision === undefined) return false
  return answer.revision < (call.op === "get" ? lowest : state.reached)
}

function covers(state: KeyState, lesser: KeyState): boolean {
  return (
    state.value === lesser.value &&
    state.low <= lesser.low &&
    state.high >= lesser.high &&
    state.reached <= lesser.reached &&
    state.not.every((revision) => revision < lesser.low || revision > lesser.high || lesser.not.includes(revision))
  )
}

/** Gives all puts of unknown outcome whose value was never read the same value: the second one then changes nothing. */
function mergeUnreadWrites(operations: readonly Operation<KvCall, KvAnswer>[]): KvCall[] {
  const occurrences = new Map<string, number>()
  const countValue = (value: string | null | undefined) => {
    if (typeof value === "string") occurrences.set(value, (occurrences.get(value) ?? 0) + 1)
  }
  for (const { call, answer } of operations) {
    if ("value" in call) countValue(call.value)
    countValue(answer?.value)
  }
  let unread: string | null = null
  return operations.map(({ call, answer }) => {
    if (answer !== null || call.op !== "put" || occurrences.get(call.value) !== 1) return call
    unread ??= call.value
    return { ...call, value: unread }
  })
}

function callText(call: KvCall): string {
  const key = JSON.stringify(call.key)
  if (call.op === "put") return `put ${key} = ${JSON.stringify(call.value)}`
  return call.op === "cas" ? `cas ${key} at ${call.expected} = ${JSON.stringify(call.value)}` : `${call.op} ${key}`
}

function answerText(answer: KvAnswer): string {
  const words: string[] = []
  if (answer.value !== undefined) words.push(answer.value === null ? "no such key" : JSON.stringify(answer.value))
  if (answer.swapped !== undefined) words.push(answer.swapped ? "swapped" : "another revision")
  if (answer.revision !== undefined) words.push(`revision ${answer.revision}`)
  return words.length === 0 ? "ok" : words.join(", ")
}

function stateText({ value, low, high, not, reached }: KeyState): string {
  if (value === null) return `no such key, the store at ${reached} or later`
  const range = low === high ? `${low}` : high === Number.POSITIVE_INFINITY ? `${low} or later` : `${low} to ${high}`
  const exclusionText = not.length === 0 ? "" : ` but not ${not.join(", ")}`
  return `${JSON.stringify(value)}, revision ${range}${exclusionText}`
}

export const kvModel: Model<KvCall, KvAnswer, KeyState> = {
  initial: ABSENT,
  step,
  key: (state) => `${state.low} ${state.high} ${state.reached} ${state.not.join(",")} ${JSON.stringify(state.value)}`,
  covers,
  isBlind: () => false,
  isRead: (call, answer) => call.op === "get" || answer.swapped === false,
  isTooLate,
  mergeUnreadWrites,
  callText,
  answerText,
  stateText,
}
