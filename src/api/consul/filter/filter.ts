/**
 * `?filter=`: checks an expression against the shape of an answer's elements, and selects the elements for which it
 * holds. Reading needs no token, so the work is bounded and done in slices.
 */
import { SLICE_MS, takeTurn } from "../../../linux/runtime/slices.ts"
import { type Condition, compileMatch, type Test } from "./match.ts"
import { type Expression, filterInvalid, parseFilter } from "./parse.ts"
import type { Shape } from "./shapes.ts"

/** The most steps that one filter may take. A step is one comparison, or one instruction of a regular expression. */
const SELECTION_STEPS_MAX = 50_000_000
/**
 * The number of a filter's steps between two readings of the clock. The filter's first time slice ends after this many
 * steps, because many blocking queries may wake together.
 */
const STEPS_PER_READING = 4_096
/** The most instructions in all regular expressions of a filter. A blocking query keeps them while it waits. */
const PATTERNS_SIZE_MAX = 4_000

export interface Filter {
  /**
   * Returns the items for which the filter holds, in their order. `elementOf` gives what the filter reads of an item.
   * Throws `query_invalid` (usage) after `SELECTION_STEPS_MAX` steps.
   */
  select<T>(items: readonly T[], elementOf?: (item: T) => unknown): Promise<T[]>
}

/**
 * Compiles a filter, or returns null if `source` is absent or empty. `source` is a byte string, as in a parsed query.
 * Errors: `query_invalid` (usage).
 */
export async function compileFilter(source: string | undefined, shape: Shape): Promise<Filter | null> {
  if (!source) return null
  let patternsSize = 0
  const search = async (text: string): Promise<Test> => {
    const { Pattern } = await import("./pattern.ts")
    await takeTurn()
    const pattern = new Pattern(text)
    patternsSize += pattern.size
    if (patternsSize > PATTERNS_SIZE_MAX) throw filterInvalid("its regular expressions are too large together")
    return (value) => pattern.search(value as string)
  }
  const compile = async (expression: Expression): Promise<Expression<Condition>> => {
    if (expression.kind === "match")
      return { kind: "match", match: await compileMatch(expression.match, shape, search) }
    if (expression.kind === "not") return { kind: "not", operand: await compile(expression.operand) }
    const operands: Expression<Condition>[] = []
    for (const operand of expression.operands) operands.push(await compile(operand))
    return { kind: expression.kind, operands }
  }
  const compiled = await compile(parseFilter(source))
  return { select: (items, elementOf = (item) => item) => select(compiled, items, elementOf) }
}

async function select<T>(expression: Expression<Condition>, items: readonly T[], elementOf: (item: T) => unknown) {
  const selected: T[] = []
  let steps = 0
  let nextReading = STEPS_PER_READING
  let sliceEnd = 0
  for (const item of items) {
    const evaluation = holds(expression, elementOf(item))
    let step = evaluation.next()
    for (; !step.done; step = evaluation.next()) {
      steps += step.value
      if (steps < nextReading) continue
      if (steps > SELECTION_STEPS_MAX) throw filterInvalid(`too much work for ${items.length} elements: simplify it`)
      nextReading = steps + STEPS_PER_READING
      if (performance.now() < sliceEnd) continue
      await takeTurn()
      sliceEnd = performance.now() + SLICE_MS
    }
    if (step.value) selected.push(item)
  }
  return selected
}

/** Evaluates the expression for one element. It yields the number of steps since its last yield. */
function* holds(expression: Expression<Condition>, element: unknown): Generator<number, boolean> {
  if (expression.kind === "match") return yield* expression.match(element)
  if (expression.kind === "not") return !(yield* holds(expression.operand, element))
  const decisive = expression.kind === "or"
  for (const operand of expression.operands) if ((yield* holds(operand, element)) === decisive) return decisive
  return !decisive
}
