/** Runs a benchmark with a released build and with this one in turn; the released build is the reference of every row. */
import type { Benchmark, Context, Row } from "./benchmark.ts"
import { median } from "../test/support/statistics.ts"

export const ROUNDS = 3

/** Each figure is the median of ROUNDS runs; the titles are those of this build's first run. */
export async function compare(
  benchmark: Benchmark,
  context: Context,
  released: { version: string; path: string },
): Promise<Row[]> {
  const before: Row[][] = []
  const now: Row[][] = []
  for (let round = 0; round < ROUNDS; round++) {
    before.push(await withProgram(released.path, () => benchmark.run(context)))
    now.push(await benchmark.run(context))
  }
  const medianAt = (runs: Row[][], index: number) => median(runs.map((rows) => rows[index]!.ovl))
  return now[0]!.map(({ what, unit }, index) => ({
    what,
    unit,
    ovl: medianAt(now, index),
    reference: { name: `ovl ${released.version}`, value: medianAt(before, index) },
  }))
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
