/** Runs benchmarks with the released build and with this one in turn, and keeps the round that favours this one least. */
import type { Benchmark, Context, TrackedFigure } from "./benchmark.ts"

export const ROUNDS = 3

/** One figure of both builds, from the same round. */
export interface Comparison {
  released: TrackedFigure
  current: TrackedFigure
}

/** Above 1 if this build is better. */
export function gain({ released, current }: Comparison): number {
  return current.better === "lower" ? released.value / current.value : current.value / released.value
}

/** For each figure, the comparison with the lowest gain. */
export function leastGains(comparisons: readonly Comparison[]): Comparison[] {
  const byFigure = Map.groupBy(comparisons, ({ current }) => current.what)
  return [...byFigure.values()].map((rounds) => rounds.toSorted((a, b) => gain(a) - gain(b))[0]!)
}

/** `program` is the path of the released executable. */
export async function compare(benchmark: Benchmark, context: Context, program: string): Promise<Comparison[]> {
  const measure = async () => (await benchmark.run(context)).flatMap(({ tracked }) => tracked ?? [])
  const comparisons: Comparison[] = []
  for (let round = 0; round < ROUNDS; round++) {
    const before = await withProgram(program, measure)
    const now = await measure()
    comparisons.push(...now.map((current, index) => ({ released: before[index]!, current })))
  }
  return leastGains(comparisons)
}

/** Test clusters start `program` in place of this build while `work` runs. */
async function withProgram<T>(program: string, work: () => Promise<T>): Promise<T> {
  const previous = process.env.OVL_TEST_COMMAND ?? ""
  process.env.OVL_TEST_COMMAND = program
  try {
    return await work()
  } finally {
    process.env.OVL_TEST_COMMAND = previous
  }
}
