/** Model of a register with read, write and compare-and-swap, as in Jepsen's test of etcd. Initially nil. */
import type { Operation } from "./history.ts"
import type { Model } from "./model.ts"

/** A value as written in the history; null is nil. */
export type Value = string | null

export type RegisterCall = { op: "read" } | { op: "write"; value: Value } | { op: "cas"; expected: Value; value: Value }

/** `value` is the result of a read; `swapped: false` means that the register had another value than expected. */
export type RegisterAnswer = { value: Value } | { swapped: boolean } | { written: true }

function step(state: Value, call: RegisterCall, answer: RegisterAnswer | null): Value | undefined {
  switch (call.op) {
    case "read":
      return answer === null || ("value" in answer && answer.value === state) ? state : undefined
    case "write":
      return call.value
    case "cas": {
      const matches = call.expected === state
      if (answer !== null && !("swapped" in answer && answer.swapped === matches)) return undefined
      return matches ? call.value : state
    }
  }
}

/** Replaces all values that are never read; values of a history contain no blank. */
const UNREAD = "not read"

function mergeUnreadWrites(operations: readonly Operation<RegisterCall, RegisterAnswer>[]): RegisterCall[] {
  const seen = new Set<Value>()
  for (const { call, answer } of operations) {
    if (answer !== null && "value" in answer) seen.add(answer.value)
    if (call.op === "cas") seen.add(call.expected)
  }
  return operations.map(({ call, answer }) => {
    const isUnread = answer === null && call.op === "write" && !seen.has(call.value)
    return isUnread ? { op: "write", value: UNREAD } : call
  })
}

const text = (value: Value) => value ?? "nil"

function answerText(answer: RegisterAnswer): string {
  if ("value" in answer) return text(answer.value)
  return "swapped" in answer && !answer.swapped ? "not equal" : "ok"
}

export const registerModel: Model<RegisterCall, RegisterAnswer, Value> = {
  initial: null,
  step,
  key: (state) => (state === null ? "nil" : `=${state}`),
  covers: (state, lesser) => state === lesser,
  isBlind: (call) => call.op === "write",
  isRead: (call, answer) => call.op === "read" || ("swapped" in answer && !answer.swapped),
  isTooLate: () => false,
  mergeUnreadWrites,
  callText: (call) => {
    if (call.op === "read") return "read"
    return call.op === "write" ? `write ${text(call.value)}` : `cas ${text(call.expected)} to ${text(call.value)}`
  },
  answerText,
  stateText: text,
}
