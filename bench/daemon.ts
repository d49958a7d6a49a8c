/** A server, beside dockerd as a swarm manager on an equal machine: time from start to a first network, and idle cost. */
import { readdirSync, readFileSync, rmSync } from "node:fs"
import { ovlCommand, type TestNode, withCluster } from "../test/support/cluster.ts"
import { DockerHost } from "../test/support/docker-host.ts"
import type { Background } from "../test/support/host.ts"
import { countUsage } from "../test/support/thread-usage.ts"
import type { Benchmark, Context, Row, Unit } from "./benchmark.ts"
import { clientOf, mebibytesOf } from "./nodes.ts"
import { headline, type Pair, pairedRow } from "./rows.ts"
import { postToDocker, requireDocker } from "./swarm.ts"
import { runningVersion } from "./versions.ts"

const STARTS = 5
const START_TIMEOUT_MS = 60_000
const IDLE_MS = 10_000
/** By then the daemon has shrunk, and its checks have become rare. */
const QUIET_MS = 60_000
const MINUTE_MS = 60_000
const SETTLE_MS = 2_000
const WORKLOADS = 20

async function run(context: Context): Promise<Row[]> {
  requireDocker()
  return withCluster({ nodes: ["ovl", "docker"], start: false }, async (cluster) => {
    const node = cluster.node("ovl")
    const other = cluster.node("docker")
    const starts = await startRows(node, other)
    const idle = await withDocker(other, (docker) => idleRows(node, docker))
    if (context.profile) context.say(`daemon: heap and stacks: ${mebibytesOf(node.daemon!.pid!, "RssAnon")} MiB`)
    return [...starts, ...idle, await busyRow(node)]
  })
}

/** Runs `use` with an engine that has no data and is not started yet. */
async function withDocker<T>(node: TestNode, use: (docker: DockerHost) => Promise<T>): Promise<T> {
  const docker = new DockerHost(node)
  try {
    return await use(docker)
  } finally {
    await docker.close()
  }
}

async function startRows(node: TestNode, other: TestNode): Promise<Row[]> {
  const fresh: Pair[] = []
  const again: Pair[] = []
  let manager = ""
  for (let round = 0; round < STARTS; round++) {
    rmSync(node.dataDir, { recursive: true, force: true })
    await withDocker(other, async (docker) => {
      for (const pairs of [fresh, again]) {
        const network = pairs === fresh ? "first" : "second"
        const ovlMs = await startOvl(node, network)
        await node.stop()
        pairs.push([ovlMs, (await startManager(docker, network, { isNew: pairs === fresh })).ms])
        manager = `${runningVersion("dockerd")} as a swarm manager`
        await docker.stop()
      }
    })
  }
  return [
    headline(
      pairedRow(
        "a server's first start, until it has created a network",
        "ms",
        `${manager}, with \`swarm init\``,
        fresh,
      ),
    ),
    pairedRow("a server's restart, until it has created a network", "ms", manager, again),
  ]
}

function startOvl(node: TestNode, network: string): Promise<number> {
  const client = clientOf(node)
  node.daemon = node.machine.start([...ovlCommand(), "serve", "--name", node.name, "--advertise", node.address])
  return untilAnswer("ovl", node.daemon, () => client.create("networks", { name: network }))
}

async function startManager(docker: DockerHost, network: string, { isNew }: { isNew: boolean }) {
  const dockerd = docker.launch()
  const init = () => postToDocker(docker, "/swarm/init", { ListenAddr: "0.0.0.0", AdvertiseAddr: docker.node.address })
  const create = () => postToDocker(docker, "/networks/create", { Name: network, Driver: "overlay", Attachable: true })
  const initMs = isNew ? await untilAnswer("dockerd", dockerd, init) : 0
  return { dockerd, ms: initMs + (await untilAnswer("dockerd", dockerd, create)) }
}

/** Milliseconds until `ask` succeeds. Call it as soon as the daemon's process is started. */
async function untilAnswer(name: string, daemon: Background, ask: () => Promise<unknown>): Promise<number> {
  const start = performance.now()
  for (;;) {
    try {
      await ask()
      return performance.now() - start
    } catch (error) {
      if (performance.now() - start > START_TIMEOUT_MS || !daemon.running)
        throw new Error(`${name} does not answer: ${error} ${daemon.stderr}`, { cause: error })
    }
    await Bun.sleep(1)
  }
}

/** The daemon keeps running. */
async function idleRows(node: TestNode, docker: DockerHost): Promise<Row[]> {
  const { dockerd } = await startManager(docker, "first", { isNew: true })
  rmSync(node.dataDir, { recursive: true })
  await startOvl(node, "first")
  await Bun.sleep(IDLE_MS)
  const sides = [[node.daemon!.pid!], [dockerd.pid!, containerdOf(dockerd.pid!)]]
  const name = `${runningVersion("dockerd")} as a swarm manager + ${runningVersion("containerd")}`
  const row = (what: string, unit: Unit, [ovl, value]: number[]): Row => ({
    what,
    unit,
    ovl: ovl!,
    reference: { name, value: value! },
  })
  const memory = (field: "VmRSS" | "RssAnon") =>
    sides.map((pids) => pids.reduce((sum, pid) => sum + mebibytesOf(pid, field), 0))
  const resident = memory("VmRSS")
  await Bun.sleep(QUIET_MS - IDLE_MS)
  const counters = sides.map(countUsage)
  await Bun.sleep(MINUTE_MS)
  const used = counters.map((count) => count())
  const processor = used.map((each) => each.processorMs)
  const wakeUps = used.map((each) => each.wakeUps)
  return [
    headline(
      row(`resident memory of a server with one network, after ${IDLE_MS / 1_000} s idle`, "MiB", resident),
      "readme",
    ),
    row("processor time of a server in its second idle minute", "ms", processor),
    row("wake-ups of its threads in that minute", "count", wakeUps),
    row("its anonymous memory after that minute", "MiB", memory("RssAnon")),
  ]
}

/** Any thread of dockerd may have started it. */
function containerdOf(dockerd: number): number {
  const tasks = `/proc/${dockerd}/task`
  const children = readdirSync(tasks).flatMap(
    (id) => readFileSync(`${tasks}/${id}/children`, "utf8").match(/\d+/g) ?? [],
  )
  const found = children.find((pid) => readFileSync(`/proc/${pid}/comm`, "utf8") === "containerd\n")
  if (found === undefined) throw new Error("dockerd has not started containerd")
  return Number(found)
}

async function busyRow(node: TestNode): Promise<Row> {
  const client = clientOf(node)
  await client.create("networks", { name: "red", subnets: [{ subnet: "10.65.10.0/24" }] })
  for (let n = 0; n < WORKLOADS; n++) await client.run({ networks: ["red"], name: `w${n}`, detach: true })
  await Bun.sleep(SETTLE_MS)
  const what = `resident memory of the daemon, ${SETTLE_MS / 1_000} s after ${WORKLOADS} attaches`
  return { what, unit: "MiB", ovl: mebibytesOf(node.daemon!.pid!, "VmRSS") }
}

export const daemon: Benchmark = { name: "daemon", summary: "start, memory and idle cost, beside a swarm manager", run }
