/**
 * Applies faults to a cluster of real processes and checks its guarantees: docs/development/chaos.md.
 *
 *     bun scripts/chaos.ts [--seed N] [--runs N] [--servers N] [--seconds N] [--faults A,B] [--store ovl|etcd] ...
 *
 * The exit status is 0 if every run passed, 1 if one failed, 2 for a usage error.
 */
import { parseArgs } from "node:util"
import { EtcdCluster } from "./etcd-cluster.ts"
import { OvlCluster } from "./ovl-cluster.ts"
import { FAULTS, type FaultKind, planFaults, roundText } from "./fault-plan.ts"
import { saveRun } from "./saved-runs.ts"
import { runChaos } from "./run.ts"
import { SeededRandom } from "../support/seeded-random.ts"
import { StreamFollowers } from "./stream-followers.ts"
import { LAST_RELEASE, releasedProgram } from "../compat/released.ts"

const USAGE = `usage: chaos.ts [options]
  --seed N         seed of the fault plan (random, printed)
  --runs N         number of runs, with this seed and the next ones (1)
  --servers N      number of servers: 1, 3 or 5 (3)
  --client-nodes N client nodes that clients use too (1)
  --clients N      clients of the key-value store (18)
  --seconds N      approximate duration of the fault plan (60)
  --faults A,B     any of: ${FAULTS.join(", ")} (all that the store supports)
  --store NAME     ovl, or etcd to test the harness (ovl)
  --mixed          every second server runs ovl ${LAST_RELEASE}
  --keep DIR       save history and logs there, also of a run that passed
  --plan           only print the plan`

class UsageError extends Error {}

interface Settings {
  seed: number
  runs: number
  servers: number
  clientNodes: number
  clients: number
  seconds: number
  faults: FaultKind[]
  store: "ovl" | "etcd"
  mixed: boolean
  keep: string | null
  planOnly: boolean
}

function readArguments(argv: string[]): Settings | null {
  const text = (value: string) => ({ type: "string", default: value }) as const
  try {
    const { values } = parseArgs({
      args: argv,
      options: {
        seed: text(String(Math.floor(Math.random() * 1_000_000))),
        runs: text("1"),
        servers: text("3"),
        "client-nodes": text("1"),
        clients: text("18"),
        seconds: text("60"),
        faults: { type: "string" },
        store: text("ovl"),
        mixed: { type: "boolean", default: false },
        keep: { type: "string" },
        plan: { type: "boolean", default: false },
        help: { type: "boolean", short: "h", default: false },
      },
    })
    if (values.help) return null
    const number = (name: "seed" | "runs" | "servers" | "client-nodes" | "clients" | "seconds") => {
      if (!/^\d+$/.test(values[name])) throw new UsageError(`--${name} requires a number, not ${values[name]}`)
      return Number(values[name])
    }
    const { store } = values
    if (store !== "ovl" && store !== "etcd") throw new UsageError(`--store must be ovl or etcd, not ${store}`)
    if (values.mixed && store !== "ovl") throw new UsageError("--mixed requires --store ovl")
    const servers = number("servers")
    if (servers < 1) throw new UsageError("--servers must be at least 1")
    return {
      seed: number("seed"),
      runs: number("runs"),
      servers,
      clientNodes: number("client-nodes"),
      clients: number("clients"),
      seconds: number("seconds"),
      faults: faultsOf(values.faults?.split(",") ?? faultsFor(store, servers)),
      store,
      mixed: values.mixed,
      keep: values.keep ?? null,
      planOnly: values.plan,
    }
  } catch (error) {
    throw error instanceof UsageError ? error : new UsageError((error as Error).message)
  }
}

function faultsFor(store: "ovl" | "etcd", servers: number): FaultKind[] {
  if (servers === 1) return ["kill", "pause"]
  return FAULTS.filter((fault) => store === "ovl" || (fault !== "replace" && fault !== "flood"))
}

function faultsOf(words: readonly string[]): FaultKind[] {
  return words.map((word) => {
    const found = FAULTS.find((fault) => fault === word)
    if (found === undefined) throw new UsageError(`unknown fault ${word}; known are ${FAULTS.join(", ")}`)
    return found
  })
}

function planOf({ servers, seconds, faults }: Settings, seed: number) {
  return planFaults(new SeededRandom(seed).fork("plan"), servers, seconds * 1000, faults)
}

function repetition({ servers, clientNodes, clients, seconds, faults, store, mixed }: Settings, seed: number): string {
  const words = { seed, store, servers, "client-nodes": clientNodes, clients, seconds, faults: faults.join(",") }
  const options = Object.entries(words).map(([name, value]) => `--${name} ${value}`)
  return ["bun scripts/chaos.ts", ...options, ...(mixed ? ["--mixed"] : [])].join(" ")
}

function lastRelease(): string {
  const program = releasedProgram(LAST_RELEASE)
  if ("missing" in program) throw new Error(program.missing)
  return program.path
}

/** Whether the run passed. */
async function run(settings: Settings, seed: number): Promise<boolean> {
  const print = (line: string) => console.log(`chaos: seed ${seed}: ${line}`)
  print(`${settings.servers} members of ${settings.store}: starting`)
  const { servers, clientNodes } = settings
  const released = settings.mixed ? lastRelease() : undefined
  const ovl = settings.store === "ovl" ? await OvlCluster.start({ servers, clients: clientNodes, released }) : null
  const cluster = ovl ?? (await EtcdCluster.start(servers))
  try {
    const streams = ovl !== null && clientNodes > 0 ? new StreamFollowers(ovl, new SeededRandom(seed)) : null
    const rounds = planOf(settings, seed)
    const { clients } = settings
    const result = await runChaos({ cluster, seed, rounds, clients, consul: ovl !== null, streams, say: print })
    print(result.summary)
    for (const [note, count] of result.recorder.notes) print(`  ${count} x ${note}`)
    for (const violation of result.violations) print(`VIOLATION: ${violation}`)
    const passed = result.violations.length === 0
    if (!passed || settings.keep !== null) {
      const rounded = rounds.map(roundText)
      const kept = saveRun(settings.keep, { seed, result, logs: cluster.logs(), plan: rounded })
      print(`history and logs: ${kept}`)
    }
    print(passed ? "passed" : `FAILED; to repeat the same fault plan: ${repetition(settings, seed)}`)
    return passed
  } finally {
    await cluster.close()
  }
}

async function main(argv: string[]): Promise<number> {
  const settings = readArguments(argv)
  if (settings === null) {
    console.log(USAGE)
    return 0
  }
  if (settings.planOnly) {
    for (const round of planOf(settings, settings.seed)) console.log(roundText(round))
    return 0
  }
  if (process.getuid?.() !== 0) {
    console.error("chaos: not permitted: root is required for network namespaces\nhint: sudo make chaos")
    return 1
  }
  let failed = 0
  for (let number = 0; number < settings.runs; number++) if (!(await run(settings, settings.seed + number))) failed++
  if (settings.runs > 1) console.log(`chaos: ${settings.runs - failed} of ${settings.runs} runs passed`)
  return failed === 0 ? 0 : 1
}

main(process.argv.slice(2)).then(
  (status) => process.exit(status),
  (error) => {
    console.error(`chaos: ${error instanceof Error ? error.message : error}`)
    if (error instanceof UsageError) console.error(USAGE)
    process.exit(error instanceof UsageError ? 2 : 1)
  },
)
