import type { Operation } from "./history.ts"

/** The sequential specification that a history of overlapping operations is checked against. */
export interface Model<Call, Answer, State> {
  /** The state before the first operation. States are immutable and never undefined. */
  initial: State
  /**
   * The state after `call` with this answer, or undefined if the answer is impossible in `state`. With a null answer (unknown
   * outcome) the state after the call took effect.
   */
  step: (state: State, call: Call, answer: Answer | null) => State | undefined
  /** Equal for equal states only. */
  key: (state: State) => string
  /** Every sequence that is valid after `lesser` is valid after `state`. */
  covers: (state: State, lesser: State) => boolean
  /** Possible in every state, with a result that does not depend on it. */
  isBlind: (call: Call, answer: Answer | null) => boolean
  /** Never changes the state. */
  isRead: (call: Call, answer: Answer) => boolean
  /**
   * The answer is impossible in this state and all later ones; with a null answer, the call can no longer have an effect.
   * False is always a correct answer.
   */
  isTooLate: (state: State, call: Call, answer: Answer | null) => boolean
  /**
   * The calls of the operations, with one common value for all writes of unknown outcome whose value was never read: the
   * search then treats them as equal.
   */
  mergeUnreadWrites: (operations: readonly Operation<Call, Answer>[]) => Call[]
  callText: (call: Call) => string
  answerText: (answer: Answer) => string
  stateText: (state: State) => string
}
