/**
 * Runs the benchmarks. Each figure stands beside a reference measured in the same run.
 *
 *     bun scripts/bench.ts [NAME...] [--json] [--profile] [--long] [--released] [--write-docs]
 *
 * Runs all benchmarks unless names are given. The exit status is 1 only if a measurement failed, not if a goal was missed. A new
 * benchmark is a file in scripts/bench/ and a line below.
 */
import { existsSync } from "node:fs"
import { join, resolve } from "node:path"
import { parseArgs } from "node:util"
import { LAST_RELEASE, releasedProgram } from "../test/compat/released.ts"
import { attach } from "./bench/attach.ts"
import type { Benchmark, Context } from "./bench/benchmark.ts"
import { compare, ROUNDS } from "./bench/compare.ts"
import { daemon } from "./bench/daemon.ts"
import { dns } from "./bench/dns.ts"
import { docker } from "./bench/docker.ts"
import { firstPing } from "./bench/first-ping.ts"
import { kvGet } from "./bench/kv/get.ts"
import { kvLatency } from "./bench/kv/latency.ts"
import { kvMillion } from "./bench/kv/million.ts"
import { kvPut } from "./bench/kv/put.ts"
import { kvWatchers } from "./bench/kv/watchers.ts"
import { lab } from "./bench/lab.ts"
import { capture } from "./bench/observe/capture.ts"
import { page, trace } from "./bench/observe/trace-and-page.ts"
import { peers } from "./bench/peers.ts"
import { ports } from "./bench/ports.ts"
import { replicatedCalm } from "./bench/replicated/calm.ts"
import { replicatedCatchUp } from "./bench/replicated/catch-up.ts"
import { replicatedDark } from "./bench/replicated/dark.ts"
import { replicatedFailover } from "./bench/replicated/failover.ts"
import { replicatedFollowers } from "./bench/replicated/followers.ts"
import { replicatedGet } from "./bench/replicated/get.ts"
import { replicatedPut } from "./bench/replicated/put.ts"
import {
  type Cells,
  comparisonCells,
  describeHost,
  resultCells,
  textTable,
  thisHost,
  writeTable,
} from "./bench/report.ts"
import { runtimes } from "./bench/runtimes.ts"
import { scaleHost } from "./bench/scale/host.ts"
import { scaleJoin } from "./bench/scale/join.ts"
import { nat } from "./bench/nat.ts"
import { secure } from "./bench/secure.ts"
import { throughput } from "./bench/throughput.ts"

const ROOT = resolve(import.meta.dir, "..")
const OVERLAY = [attach, runtimes, docker, peers, throughput, secure, nat, ports, firstPing, lab, daemon, dns]
const OBSERVE = [capture, trace, page]
const SCALE = [scaleHost, scaleJoin]
const STORE = [kvPut, kvGet, kvLatency, kvWatchers, kvMillion]
const REPLICATED = [
  replicatedPut,
  replicatedGet,
  replicatedFailover,
  replicatedCalm,
  replicatedCatchUp,
  replicatedFollowers,
  replicatedDark,
]
const BENCHMARKS: Benchmark[] = [...OVERLAY, ...OBSERVE, ...SCALE, ...STORE, ...REPLICATED]
/** The benchmarks with tracked figures. */
const TRACKED: Benchmark[] = [attach, ...SCALE, kvPut, replicatedPut, replicatedCatchUp, daemon, lab]

const USAGE = `usage: bench.ts [NAME...] [--json] [--profile] [--long] [--released] [--write-docs]
  --json          one JSON document on stdout
  --profile       also print where time and memory are spent, if the benchmark supports it
  --long          full length: 50 failovers, 10 minutes of load, 60 s without servers
  --released      compares the released build with this one, ${ROUNDS} rounds in turn
  --write-docs    writes the table to docs/benchmarks.md
${BENCHMARKS.map(({ name, summary }) => `  ${name.padEnd(20)}  ${summary}`).join("\n")}`

class UsageError extends Error {}

function readArguments() {
  try {
    const { values, positionals } = parseArgs({
      args: process.argv.slice(2),
      allowPositionals: true,
      options: {
        json: { type: "boolean", default: false },
        profile: { type: "boolean", default: false },
        long: { type: "boolean", default: false },
        released: { type: "boolean", default: false },
        "write-docs": { type: "boolean", default: false },
        help: { type: "boolean", default: false },
      },
    })
    const offered = values.released ? TRACKED : BENCHMARKS
    const unknown = positionals.filter((name) => !offered.some((each) => each.name === name))
    if (unknown.length > 0) throw new UsageError(`unknown benchmark ${unknown.join(", ")}`)
    const chosen = offered.filter(({ name }) => positionals.length === 0 || positionals.includes(name))
    if (values["write-docs"] && chosen.length < offered.length)
      throw new UsageError("--write-docs requires all benchmarks, so that the table is one run")
    return { ...values, chosen }
  } catch (error) {
    throw error instanceof UsageError ? error : new UsageError((error as Error).message)
  }
}

/** Shows the rows of each benchmark when it ends, and continues after one that fails. */
async function runAll<Row>(
  chosen: readonly Benchmark[],
  measure: (benchmark: Benchmark) => Promise<Row[]>,
  cellsOf: (rows: Row[]) => Cells,
): Promise<{ rows: Row[]; failed: string[] }> {
  const rows: Row[] = []
  const failed: string[] = []
  for (const benchmark of chosen) {
    const { name, summary } = benchmark
    console.error(`bench: ${name}: ${summary}`)
    try {
      const measured = await measure(benchmark)
      rows.push(...measured)
      console.error(textTable(cellsOf(measured).slice(1)))
    } catch (error) {
      failed.push(name)
      console.error(`bench: ${name}: ${error instanceof Error ? error.message : error}`)
    }
  }
  return { rows, failed }
}

interface Results {
  rows: unknown[]
  failed: string[]
  cells: Cells
  /** Names the table in docs/benchmarks.md. */
  mark: string
  method: string
}

async function besideReferences(chosen: readonly Benchmark[], context: Context): Promise<Results> {
  const { rows, failed } = await runAll(chosen, ({ run }) => run(context), resultCells)
  return { rows, failed, cells: resultCells(rows), mark: "bench", method: "Medians of one run of `make bench`." }
}

async function besideReleased(chosen: readonly Benchmark[], context: Context): Promise<Results> {
  const program = releasedProgram(LAST_RELEASE)
  if ("missing" in program) throw new Error(program.missing)
  const { rows, failed } = await runAll(
    chosen,
    (benchmark) => compare(benchmark, context, program.path),
    comparisonCells,
  )
  const method = `Of ${ROUNDS} rounds, each row shows the one with the lowest gain.`
  return { rows, failed, cells: comparisonCells(rows), mark: "released", method }
}

async function main(): Promise<number> {
  const { chosen, help, json, profile, long, released, ...options } = readArguments()
  if (help) {
    console.log(USAGE)
    return 0
  }
  if (process.getuid?.() !== 0) {
    console.error("bench: not permitted: root is required for network namespaces and links\nhint: sudo make bench")
    return 1
  }
  if (!existsSync(join(ROOT, "dist/ovl"))) {
    console.error("bench: dist/ovl is missing\nhint: make build")
    return 1
  }
  const context: Context = { profile, long, trackedOnly: released, say: (line) => console.error(line) }
  const { rows, failed, cells, mark, method } = await (released ? besideReleased : besideReferences)(chosen, context)
  const host = thisHost()
  const date = new Date().toISOString().slice(0, 10)
  if (json) console.log(JSON.stringify({ date, host, rows, failed }, null, 2))
  else console.log(`${textTable(cells)}\n\n${describeHost(host)}`)
  if (options["write-docs"] && failed.length === 0)
    writeTable(join(ROOT, "docs/benchmarks.md"), mark, cells, `Measured on ${date}: ${describeHost(host)}. ${method}`)
  return failed.length === 0 ? 0 : 1
}

main().then(
  (status) => process.exit(status),
  (error) => {
    console.error(`bench: ${error instanceof Error ? error.message : error}`)
    if (error instanceof UsageError) console.error(USAGE)
    process.exit(error instanceof UsageError ? 2 : 1)
  },
)
