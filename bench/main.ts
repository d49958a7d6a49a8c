/**
 * Runs the benchmarks.
 *
 *     bun scripts/bench.ts [NAME...] [--json] [--profile] [--long] [--released] [--write-docs]
 *
 * Runs all benchmarks unless names are given. The exit status is 1 if a measurement failed.
 * A new benchmark is a file in bench/ and an entry in GROUPS.
 */
import { existsSync } from "node:fs"
import { join, resolve } from "node:path"
import { parseArgs } from "node:util"
import manifest from "../package.json"
import { LAST_RELEASE, releasedProgram } from "../test/compat/released.ts"
import { attach } from "./attach.ts"
import type { Benchmark, Context, Row } from "./benchmark.ts"
import { compare, ROUNDS } from "./compare.ts"
import { daemon } from "./daemon.ts"
import { dns } from "./dns.ts"
import { docker } from "./docker.ts"
import { firstPing } from "./first-ping.ts"
import { kvGet } from "./kv/get.ts"
import { kvLatency } from "./kv/latency.ts"
import { kvMillion } from "./kv/million.ts"
import { kvPut } from "./kv/put.ts"
import { kvWatchers } from "./kv/watchers.ts"
import { lab } from "./lab.ts"
import { capture } from "./observe/capture.ts"
import { page, trace } from "./observe/trace-and-page.ts"
import { peers } from "./peers.ts"
import { ports } from "./ports.ts"
import { replicatedCalm } from "./replicated/calm.ts"
import { replicatedCatchUp } from "./replicated/catch-up.ts"
import { replicatedDark } from "./replicated/dark.ts"
import { replicatedFailover } from "./replicated/failover.ts"
import { replicatedFollowers } from "./replicated/followers.ts"
import { replicatedGet } from "./replicated/get.ts"
import { replicatedPut } from "./replicated/put.ts"
import { describeHost, type Section, textTable, writeDocs } from "./report.ts"
import { runtimes } from "./runtimes.ts"
import { scaleHost } from "./scale/host.ts"
import { scaleJoin } from "./scale/join.ts"
import { nat } from "./nat.ts"
import { secure } from "./secure.ts"
import { throughput } from "./throughput.ts"

const ROOT = resolve(import.meta.dir, "..")
/** By the headings of docs/benchmarks.md. */
const GROUPS: Record<string, Benchmark[]> = {
  "Connecting a workload": [firstPing, attach, runtimes, docker],
  Traffic: [throughput, ports, secure, nat, dns],
  "Start and memory": [daemon, lab],
  "Many endpoints": [scaleHost, scaleJoin, peers, replicatedFollowers],
  "The store": [kvPut, kvGet, kvLatency, kvWatchers, kvMillion, replicatedPut, replicatedGet],
  "Servers that fail or join": [replicatedFailover, replicatedCalm, replicatedDark, replicatedCatchUp],
  "Capture, trace and the web page": [capture, trace, page],
}
const BENCHMARKS = Object.values(GROUPS).flat()
/** Those that `--released` runs. */
const COMPARED = [
  attach,
  daemon,
  lab,
  scaleHost,
  scaleJoin,
  kvPut,
  replicatedPut,
  replicatedFailover,
  replicatedCatchUp,
]

const USAGE = `usage: bench.ts [NAME...] [--json] [--profile] [--long] [--released] [--write-docs]
  --json          one JSON document on stdout
  --profile       also print where time and memory are spent, if the benchmark supports it
  --long          larger samples, such as 50 failovers, 10 minutes of load, 60 s without servers
  --released      ovl ${LAST_RELEASE} is the reference, in ${ROUNDS} runs in turn
  --write-docs    writes the tables of docs/benchmarks.md and README.md, if no benchmark failed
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
    const offered = values.released ? COMPARED : BENCHMARKS
    const unknown = positionals.filter((name) => !offered.some((each) => each.name === name))
    if (unknown.length > 0) throw new UsageError(`unknown benchmark ${unknown.join(", ")}`)
    const chosen = offered.filter(({ name }) => positionals.length === 0 || positionals.includes(name))
    if (values["write-docs"] && chosen.length < offered.length)
      throw new UsageError("--write-docs requires all benchmarks, so that the table is one run")
    if (values["write-docs"] && values.released) throw new UsageError("--write-docs and --released exclude each other")
    return { ...values, chosen }
  } catch (error) {
    throw error instanceof UsageError ? error : new UsageError((error as Error).message)
  }
}

type Measure = (benchmark: Benchmark) => Promise<Row[]>

/** Shows the rows of each benchmark when it ends, and continues after one that fails. */
async function runAll(chosen: readonly Benchmark[], measure: Measure) {
  const measured = new Map<Benchmark, Row[]>()
  const failed: string[] = []
  for (const benchmark of chosen) {
    const { name, summary } = benchmark
    console.error(`bench: ${name}: ${summary}`)
    try {
      const rows = await measure(benchmark)
      console.error(textTable(rows))
      measured.set(benchmark, rows)
    } catch (error) {
      failed.push(name)
      console.error(`bench: ${name}: ${error instanceof Error ? error.message : error}`)
    }
  }
  const sections: Section[] = Object.entries(GROUPS)
    .map(([title, group]) => ({ title, rows: group.flatMap((benchmark) => measured.get(benchmark) ?? []) }))
    .filter(({ rows }) => rows.length > 0)
  return { sections, failed }
}

function besideLastRelease(context: Context): Measure {
  const program = releasedProgram(LAST_RELEASE)
  if ("missing" in program) throw new Error(program.missing)
  return (benchmark) => compare(benchmark, context, { version: LAST_RELEASE, path: program.path })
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
  const context: Context = { profile, long, say: (line) => console.error(line) }
  const { sections, failed } = await runAll(chosen, released ? besideLastRelease(context) : ({ run }) => run(context))
  const [date, host] = [new Date().toISOString().slice(0, 10), describeHost()]
  const method = released ? `Medians of ${ROUNDS} runs` : `One run of \`make bench${long ? " ARGS=--long" : ""}\``
  const caption = `${method} with ovl ${manifest.version}, on ${date}: ${host}.`
  const tables = sections.map(({ title, rows }) => `${title}\n${textTable(rows)}`)
  console.log(json ? JSON.stringify({ date, host, sections, failed }, null, 2) : [...tables, caption].join("\n\n"))
  if (failed.length > 0) console.error(`bench: failed: ${failed.join(" ")}`)
  else if (options["write-docs"]) writeDocs(ROOT, sections, caption)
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
