/** Latency of a write while ten thousand clients watch other keys. */
import type { Benchmark, Context, Row } from "../benchmark.ts"
import { grouped } from "../figures.ts"
import { type Pair, pairedRow } from "../rows.ts"
import { OVL_PORT, runProgram, withStore } from "./store.ts"

const WATCHERS = 10_000
const ROUNDS = { short: 3, long: 7 }

function run(context: Context): Promise<Row[]> {
  return withStore(context, { etcd: false }, async (measured) => {
    const rounds = context.long ? ROUNDS.long : ROUNDS.short
    const pairs = await runProgram<Pair[]>(measured, "watchers", OVL_PORT, rounds, WATCHERS)
    const what = `one client's PUT on one server, with ${grouped(WATCHERS)} watchers on other keys`
    return [pairedRow(what, "ms", "ovl without watchers", pairs)]
  })
}

export const kvWatchers: Benchmark = {
  name: "kv-watchers",
  summary: "a write with 10,000 watchers on other keys, beside one without",
  run,
}
