/** `make chaos`: applies faults to a cluster of real processes and checks its guarantees (docs/development/chaos.md). */
import { startBusyLoops } from "./busy-loops.ts"
import { watchCalm } from "./calm.ts"
import { EtcdCluster } from "./etcd-cluster.ts"
import { OvlCluster } from "./ovl-cluster.ts"
import {
  ETCD_HOLD_FACTOR,
  FAULTS,
  type FaultKind,
  planFaults,
  planIdleFaults,
  planShortages,
  roundText,
} from "./fault-plan.ts"
import { saveRun } from "./saved-runs.ts"
import { runChaos } from "./run.ts"
import { SeededRandom } from "../support/seeded-random.ts"
import { StreamFollowers } from "./stream-followers.ts"
import { LAST_RELEASE } from "../compat/released.ts"
import {
  count,
  flag,
  oneOf,
  requireRelease,
  requireRoot,
  runEach,
  runHarness,
  seed,
  someOf,
  text,
  UsageError,
  type Values,
} from "../support/harness.ts"

const ETCD_MEMBERS = 3

const OPTIONS = {
  seed: seed("seed of the fault plan"),
  runs: count("number of runs, with this seed and the next ones", 1, 1),
  servers: count("number of servers (3; with --etcd 2)", null, 1),
  "client-nodes": count("client nodes that clients use too", 1),
  clients: count("clients of the key-value store", 18),
  seconds: count("approximate duration of the fault plan", 60),
  calm: count("seconds before the first fault, in which no election may happen and no lease may end", 0),
  busy: count("busy loops beside the cluster", 0),
  faults: someOf([...FAULTS, "starve"] as const, "only these, instead of all that the store supports"),
  store: text("NAME", "ovl, or etcd to test the harness (ovl)"),
  etcd: flag(`the servers keep the store in ${ETCD_MEMBERS} members of etcd, which the faults hit too`),
  mixed: flag(`every second server runs ovl ${LAST_RELEASE}, and both versions must lead`),
  keep: text("DIR", "save history and logs there, also of a run that passed"),
  plan: flag("only print the plan"),
}

type Kind = FaultKind | "starve"
type Settings = Values<typeof OPTIONS> & { store: "ovl" | "etcd"; servers: number; faults: Kind[] }

function faultsFor(store: "ovl" | "etcd", servers: number): Kind[] {
  if (servers === 1) return store === "ovl" ? ["kill", "pause", "fill"] : ["kill", "pause"]
  return store === "ovl"
    ? [...FAULTS, "starve"]
    : FAULTS.filter((fault) => !["replace", "flood", "fill"].includes(fault))
}

function planOf({ servers, seconds, faults, etcd }: Settings, seed: number) {
  const [members, holdFactor] = etcd ? [servers + ETCD_MEMBERS, ETCD_HOLD_FACTOR] : [servers, 1]
  const random = new SeededRandom(seed).fork("plan")
  const drawn = faults.filter((fault) => fault !== "starve")
  const rounds = planFaults(random, members, seconds * 1000, drawn, holdFactor)
  if (!etcd && servers > 1) rounds.push(...planIdleFaults(random, members, drawn))
  return faults.includes("starve") ? [...rounds, ...planShortages(random, servers)] : rounds
}

function repetition(settings: Settings, seed: number): string {
  const names = ["store", "servers", "client-nodes", "clients", "seconds", "calm", "busy", "faults"] as const
  const options = names.map((name) => `--${name} ${settings[name]}`)
  const flags = (["mixed", "etcd"] as const).flatMap((name) => (settings[name] ? `--${name}` : []))
  return [`bun scripts/chaos.ts --seed ${seed}`, ...options, ...flags].join(" ")
}

/** Shows that kills have exercised the write-ahead file. */
function recoveriesText(logs: Map<string, string>): string {
  const lines = [...logs.values()].join("\n").matchAll(/write-ahead file recovered.* entries=([1-9]\d*)/g)
  const counts = Array.from(lines, ([, entries]) => Number(entries))
  return `${counts.length} starts recovered ${counts.reduce((sum, count) => sum + count, 0)} entries from the write-ahead file`
}

/** Whether the run passed. */
async function run(settings: Settings, seed: number): Promise<boolean> {
  const print = (line: string) => console.log(`chaos: seed ${seed}: ${line}`)
  print(
    `${settings.servers} members of ${settings.store}${settings.etcd ? ` on ${ETCD_MEMBERS} of etcd` : ""}: starting`,
  )
  const { servers, "client-nodes": clientNodes } = settings
  const released = settings.mixed ? requireRelease(LAST_RELEASE) : undefined
  const etcd = settings.etcd ? ETCD_MEMBERS : 0
  const ovl =
    settings.store === "ovl" ? await OvlCluster.start({ servers, clients: clientNodes, released, etcd }) : null
  const cluster = ovl ?? (await EtcdCluster.start(servers))
  try {
    const streams = ovl !== null && clientNodes > 0 ? new StreamFollowers(ovl, new SeededRandom(seed)) : null
    const rounds = planOf(settings, seed)
    const { clients, calm } = settings
    const beforeFaults = ovl !== null && calm > 0 ? () => watchCalm(ovl, calm, print) : undefined
    const consul = ovl !== null
    const result = await runChaos({ cluster, seed, rounds, clients, consul, streams, beforeFaults, say: print })
    print(result.summary)
    if (ovl?.etcd === null) print(recoveriesText(ovl.logs()))
    for (const [note, count] of result.recorder.notes) print(`  ${count} x ${note}`)
    for (const violation of result.violations) print(`VIOLATION: ${violation}`)
    const passed = result.violations.length === 0
    if (!passed || settings.keep !== undefined) {
      const rounded = rounds.map(roundText)
      const kept = saveRun({ seed, result, logs: cluster.logs(), plan: rounded }, settings.keep)
      print(`history and logs: ${kept}`)
    }
    print(passed ? "passed" : `FAILED; to repeat the same fault plan: ${repetition(settings, seed)}`)
    return passed
  } finally {
    await cluster.close()
  }
}

async function main(values: Values<typeof OPTIONS>): Promise<boolean> {
  const store = oneOf(["ovl", "etcd"], values.store ?? "ovl", "--store")
  const servers = values.servers ?? (values.etcd ? 2 : 3)
  if (values.etcd && (store !== "ovl" || values.mixed || servers < 2))
    throw new UsageError("--etcd requires --store ovl and at least 2 servers, and excludes --mixed")
  if (values.mixed && (store !== "ovl" || servers < 2))
    throw new UsageError("--mixed requires --store ovl and at least 2 servers")
  if (values.calm > 0 && store !== "ovl") throw new UsageError("--calm requires --store ovl")
  if (store !== "ovl" && values.faults?.includes("fill")) throw new UsageError("the fault fill requires --store ovl")
  const settings = { ...values, store, servers, faults: values.faults ?? faultsFor(store, servers) }
  if (settings.plan) {
    for (const round of planOf(settings, settings.seed)) console.log(roundText(round))
    return true
  }
  requireRoot("chaos")
  using _loops = startBusyLoops(settings.busy)
  const seeds = Array.from({ length: settings.runs }, (_, at) => settings.seed + at)
  return await runEach("chaos", seeds, (seed) => run(settings, seed))
}

await runHarness({ name: "chaos", options: OPTIONS, run: main })
