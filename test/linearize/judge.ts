/** Parses and judges a history: for the command line, and for tests that have just recorded one. */
import { check, type SearchLimits, type Verdict } from "./checker.ts"
import { conflictText, blockedText } from "./explanation.ts"
import { HistoryError, type Operation } from "./history.ts"
import { parseJepsen } from "./jepsen.ts"
import { parseJsonLines } from "./jsonlines.ts"
import { type KvAnswer, type KvCall, kvModel } from "./kv.ts"
import type { Model } from "./model.ts"
import { registerModel } from "./register.ts"
import { findRevisionConflict } from "./revisions.ts"

export interface Judgement {
  verdict: Verdict
  /** Explanation, a line each: for "not" if requested, always for "unknown". */
  reason: string[]
}

export interface JudgeOptions {
  limits: SearchLimits
  explain: boolean
}

const GAVE_UP = "gave up: the limit of time or states was reached"

/** Text that is not a valid history has the verdict "unknown". */
export function judge(text: string, options: JudgeOptions): Judgement {
  try {
    return text.trimStart().startsWith("{") ? judgeStore(parseJsonLines(text), options) : judgeJepsen(text, options)
  } catch (error) {
    if (error instanceof HistoryError) return { verdict: "unknown", reason: [error.message] }
    throw error
  }
}

function judgeJepsen(text: string, options: JudgeOptions): Judgement {
  const operations = parseJepsen(text)
  if (operations.length === 0) return { verdict: "unknown", reason: ["it contains no operation of a register"] }
  return judgePart(registerModel, operations, options)
}

/** Keys are independent except for their revisions, so each is checked separately: many short searches. */
export function judgeStore(operations: readonly Operation<KvCall, KvAnswer>[], options: JudgeOptions): Judgement {
  if (operations.length === 0) return { verdict: "unknown", reason: ["it contains no operation"] }
  const disorder = findRevisionConflict(operations)
  if (disorder !== null) return { verdict: "not", reason: options.explain ? conflictText(disorder) : [] }
  let worst: Judgement = { verdict: "linearizable", reason: [] }
  for (const [key, part] of Map.groupBy(operations, (operation) => operation.call.key)) {
    const judgement = judgePart(kvModel, part, options)
    if (judgement.verdict === "linearizable") continue
    const reason = judgement.reason.map((line, index) => (index === 0 ? `key ${JSON.stringify(key)}: ${line}` : line))
    worst = { verdict: judgement.verdict, reason }
    if (judgement.verdict === "not") break
  }
  return worst
}

function judgePart<Call, Answer, State>(
  model: Model<Call, Answer, State>,
  operations: readonly Operation<Call, Answer>[],
  options: JudgeOptions,
): Judgement {
  const finding = check(model, operations, options.limits)
  if (finding.verdict === "unknown") return { verdict: "unknown", reason: [GAVE_UP] }
  if (finding.verdict === "linearizable" || !options.explain) return { verdict: finding.verdict, reason: [] }
  return { verdict: "not", reason: blockedText(model, finding.blocked) }
}
