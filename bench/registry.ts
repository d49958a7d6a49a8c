/** Consul's service registry beside Consul itself, whose development agent keeps its state in memory only. */
import { existsSync } from "node:fs"
import { join } from "node:path"
import { raiseOpenFilesLimit } from "../src/linux/process/process.ts"
import { ROOT } from "../test/support/environment.ts"
import { HttpConnection, type ServerAddress } from "../test/support/http-connection.ts"
import { checkId, registerInstances, Watcher } from "../test/support/registry-load.ts"
import { timed } from "../test/support/statistics.ts"
import { until } from "../test/support/wait.ts"
import type { Benchmark, Context, Row } from "./benchmark.ts"
import { grouped } from "./figures.ts"
import { CONNECTIONS, requestRate } from "./kv/load.ts"
import { type Measured, OVL_PORT, withStore } from "./kv/store.ts"
import { medianRow, pairedRow } from "./rows.ts"
import { inTurn } from "./turns.ts"
import { requireRunning, versioned } from "./versions.ts"

const CONSUL = join(ROOT, ".cache/conda-registry/bin/consul")
const CONSUL_PORT = 8501
const INSTANCES = 100
const PATH = "/v1/health/service/web"
const RATE_ROUNDS = { rounds: 5, warmUp: 2 }
const WATCH_ROUNDS = { rounds: 51, warmUp: 20 }
const LARGE = { services: 1_000, instances: 10, watchers: 1_000, rounds: 11 }
/** Time for blocking queries to arrive, and for a server to finish deferred work. */
const SETTLE_MS = 20
const LARGE_SETTLE_MS = 500
const IDLE_MS = 5_000

async function startConsul({ node: { machine } }: Measured): Promise<ServerAddress> {
  if (!existsSync(CONSUL)) throw new Error(`${CONSUL} is missing: make test SUITE=registry installs it`)
  const options = `-dev -bind 127.0.0.1 -http-port ${CONSUL_PORT} -server-port 8310 -log-level err`
  machine.start(`${CONSUL} agent ${options} -hcl disable_update_check=true`)
  const answer = () => machine.try(`curl -sf http://127.0.0.1:${CONSUL_PORT}/v1/catalog/services`).stdout
  await until(() => answer().includes("consul"), "Consul has a leader")
  return { namespace: machine.netns, port: CONSUL_PORT }
}

function readRate(agent: ServerAddress): Promise<number> {
  const connect = async () => {
    const http = new HttpConnection(agent)
    const { length } = JSON.parse(await http.ask("GET", PATH)) as unknown[]
    if (length !== INSTANCES) throw new Error(`GET ${PATH}: ${length} instances`)
    return { request: () => http.ask("GET", PATH), close: () => http.close() }
  }
  return requestRate(connect, 1)
}

/** The time from the request that fails a check until the last watcher has that. The check then passes again. */
async function timeFailure(agent: HttpConnection, check: string, watchers: Watcher[], settleMs: number) {
  const next = () => Promise.all(watchers.map((each) => each.next()))
  const told = next()
  await Bun.sleep(settleMs)
  const start = performance.now()
  const failed = agent.ask("PUT", `/v1/agent/check/fail/${check}`)
  const answers = await told
  const ms = performance.now() - start
  if (!answers.every(({ body }) => body.includes('"critical"'))) throw new Error("a watcher woke without the failure")
  await failed
  await Promise.all([next(), agent.ask("PUT", `/v1/agent/check/pass/${check}`)])
  return ms
}

async function watching(agent: ServerAddress) {
  const http = new HttpConnection(agent)
  const watchers = await Watcher.open(agent, [`${PATH}?`])
  return {
    side: () => timeFailure(http, checkId("web", 0), watchers, SETTLE_MS),
    [Symbol.dispose]: () => [http, ...watchers].forEach((each) => void each.close()),
  }
}

async function besideConsul(ovl: ServerAddress, consul: ServerAddress): Promise<Row[]> {
  requireRunning(CONSUL)
  const name = `${versioned("Consul", [CONSUL, "version"])} in memory`
  for (const agent of [ovl, consul]) await registerInstances(agent, ["web"], INSTANCES)
  const rates = await inTurn(
    RATE_ROUNDS,
    () => readRate(ovl),
    () => readRate(consul),
  )
  using ours = await watching(ovl)
  using theirs = await watching(consul)
  const times = await inTurn(WATCH_ROUNDS, ours.side, theirs.side)
  return [
    pairedRow(`\`health/service\` of ${INSTANCES} instances, ${CONNECTIONS} connections for 1 s`, "/s", name, rates),
    pairedRow(`from a failed check until a watcher of ${INSTANCES} instances has it`, "ms", name, times),
  ]
}

async function largeRegistry({ node }: Measured, agent: ServerAddress): Promise<Row[]> {
  // With those of `web`, the most that a node may have.
  const names = Array.from({ length: LARGE.services - INSTANCES / LARGE.instances }, (_, at) => `s${at}`)
  const size = `${grouped(LARGE.services * LARGE.instances)} instances`
  const registering = await timed(() => registerInstances(agent, names, LARGE.instances))
  const http = new HttpConnection(agent)
  const stalls = async () => Number(/^ovl_event_loop_stalls_total (\d+)/m.exec(await http.ask("GET", "/metrics"))![1])
  const failures = async (targets: string[]) => {
    const watchers = await Watcher.open(agent, targets)
    const fail = () => timeFailure(http, checkId("s0", 0), watchers, LARGE_SETTLE_MS)
    const times = (await inTurn(LARGE, fail)).flat()
    for (const each of watchers) each.close()
    return times
  }
  const before = await stalls()
  const ofOne = await failures(Array.from({ length: LARGE.watchers }, () => "/v1/health/service/s0?"))
  const ofAll = await failures(["/v1/health/state/any?"])
  const stalled = (await stalls()) - before
  const { index } = node.status().cluster
  await Bun.sleep(IDLE_MS)
  http.close()
  return [
    { what: `registrations, up to ${size}`, unit: "/s", ovl: (names.length * LARGE.instances * 1_000) / registering },
    medianRow(`${size}: until ${grouped(LARGE.watchers)} watchers of one service have a failed check`, "ms", ofOne),
    medianRow(`${size}: until a watcher of all checks has it`, "ms", ofAll),
    {
      what: "10,000 instances: delays of the daemon's event loop above 10 ms, while those watchers are answered",
      unit: "count",
      ovl: stalled,
    },
    {
      what: `${size}: log entries in ${IDLE_MS / 1_000} s without a change`,
      unit: "count",
      ovl: node.status().cluster.index - index,
    },
  ]
}

function run(context: Context): Promise<Row[]> {
  raiseOpenFilesLimit()
  return withStore(context, { etcd: false }, async (measured) => {
    const ovl = { namespace: measured.node.machine.netns, port: OVL_PORT }
    return [...(await besideConsul(ovl, await startConsul(measured))), ...(await largeRegistry(measured, ovl))]
  })
}

export const registry: Benchmark = {
  name: "registry",
  summary: "reads and watchers of the service registry, beside Consul; 10,000 instances",
  run,
}
