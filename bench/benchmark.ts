/**
 * A benchmark returns rows of the result table: numbers, which figures.ts formats. A reference is measured in the same run,
 * in turn with ovl so that disturbances affect both. No figure is asserted: a busy machine is no bug.
 */

/** Rates are better when higher, all others when lower; so a `count` is one of faults. */
export type Unit = "ms" | "s" | "/s" | "Mbit/s" | "Gbit/s" | "kB" | "GB" | "MiB" | "%" | "% of a core" | "count"

export interface Row {
  /** States the sample that was taken: how many, how long, which statistic. */
  what: string
  /** Of both figures. */
  unit: Unit
  ovl: number
  reference?: Reference
  /** Users decide by it: it stands in the first table of the page, and with `readme` also in the README. */
  headline?: "page" | "readme"
}

export interface Reference {
  /** With its version, if it is another program. */
  name: string
  value: number
  /** It only puts the figure in proportion, and is no rival: the row has no ratio. */
  isContext?: boolean
}

export interface Context {
  /** Prints a line of progress. */
  say: (line: string) => void
  /** Also print where time is spent, if supported. */
  profile: boolean
  /** Larger samples. */
  long: boolean
}

export interface Benchmark {
  name: string
  summary: string
  run: (context: Context) => Promise<Row[]>
}
