/**
 * A benchmark returns rows of the result table. Each row has a reference, measured in the same run if possible (alternating, so
 * that disturbances affect both), otherwise a recorded figure with its source. Missed goals are shown, not asserted: a busy
 * machine is no bug.
 */

export interface Row {
  what: string
  /** The formatted result: `2.9 ms`. */
  ovl: string
  /** The formatted reference: `31 ms, an ip script`, or `-`. */
  reference: string
  /** The comparison: `10.7 x`, or `-`. */
  comparison: string
  /** The goal: `at least 6 x`. */
  goal: string
  reached: boolean
  /** All measured values for programs, with the unit in the name (`ovlMs`). */
  figures: Record<string, number>
  /** The figures that `--released` compares between builds. */
  tracked?: TrackedFigure[]
}

export interface TrackedFigure {
  /** The same text in every run. */
  what: string
  value: number
  /** `ms`, `/s`. */
  unit: string
  better: "lower" | "higher"
}

export interface Context {
  /** Prints a line of progress. */
  say: (line: string) => void
  /** Also print where time is spent, if supported. */
  profile: boolean
  /** Full length; rows contain the actual length. */
  long: boolean
  /** Only tracked figures are read, so references and other rows may be left out. */
  trackedOnly: boolean
}

export interface Benchmark {
  name: string
  summary: string
  run: (context: Context) => Promise<Row[]>
}
