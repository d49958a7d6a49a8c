/** Explains why a history is not linearizable: the longest valid order, and the operation that does not fit. */
import type { Blocked } from "./checker.ts"
import type { Operation } from "./history.ts"
import { kvModel } from "./kv.ts"
import type { Model } from "./model.ts"
import type { RevisionConflict } from "./revisions.ts"

/** The last operations of an order that are shown. */
const ORDER_SHOWN_MAX = 20

function operationText<C, A, S>(model: Model<C, A, S>, operation: Operation<C, A>): string {
  const { process, call, answer, invokedAt, returnedAt } = operation
  const lines = answer === null ? `${invokedAt}-` : `${invokedAt}-${returnedAt}`
  const outcome = answer === null ? "unknown" : model.answerText(answer)
  return `lines ${lines}, process ${process}: ${model.callText(call)} -> ${outcome}`
}

export function blockedText<C, A, S>(model: Model<C, A, S>, { order, operation, states }: Blocked<C, A, S>): string[] {
  const shown = order.slice(-ORDER_SHOWN_MAX)
  const hidden = order.length - shown.length
  const count = order.length === 1 ? "1 operation" : `${order.length} operations`
  return [
    `${count} can be ordered, up to the answer on line ${operation.returnedAt}:`,
    ...(hidden > 0 ? [`  (${hidden} before these)`] : []),
    ...shown.map((placed) => `  ${operationText(model, placed)}`),
    "this operation fits nowhere:",
    `  ${operationText(model, operation)}`,
    `possible states before it: ${states.map((state) => model.stateText(state)).join(" | ")}`,
  ]
}

export function conflictText({ operation, why }: RevisionConflict): string[] {
  return ["contradicting revisions at", `  ${operationText(kvModel, operation)}`, why]
}
