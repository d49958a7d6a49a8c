/** Latency of a single write, beside a durable LMDB commit on the same disk. */
import { join } from "node:path"
import manifest from "../../package.json"
import type { Benchmark, Context, Row } from "../benchmark.ts"
import { type Pair, pairedRow } from "../rows.ts"
import { OVL_PORT, runProgram, withStore } from "./store.ts"
import { VALUE_BYTES } from "./clients.ts"

function run(context: Context): Promise<Row[]> {
  return withStore(context, { etcd: false }, async (measured) => {
    const directory = join(measured.scratch, "lmdb")
    const pairs = await runProgram<Pair[]>(measured, "latency", OVL_PORT, directory, VALUE_BYTES)
    const what = `one client's durable PUT on one server, ${VALUE_BYTES} bytes`
    const commit = `a durable commit with the lmdb package ${manifest.devDependencies.lmdb}, without a server`
    return [pairedRow(what, "ms", commit, pairs)]
  })
}

export const kvLatency: Benchmark = {
  name: "kv-latency",
  summary: "one client's PUT after PUT, beside LMDB's own commit",
  run,
}
