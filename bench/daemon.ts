/** The daemon alone, beside dockerd on an equal machine: time from start to first answer, and memory. */
import { readdirSync, readFileSync, rmSync } from "node:fs"
import { ovlCommand, type TestNode, withCluster } from "../test/support/cluster.ts"
import { DockerHost, whyNoDocker } from "../test/support/docker-host.ts"
import type { Background } from "../test/support/host.ts"
import type { Benchmark, Context, Row } from "./benchmark.ts"
import { startEtcd } from "./kv/store.ts"
import { clientOf, mebibytesOf } from "./nodes.ts"
import { headline, type Pair, pairedRow } from "./rows.ts"
import { versioned } from "./versions.ts"

const STARTS = 5
const START_TIMEOUT_MS = 60_000
const IDLE_MS = 10_000
const SETTLE_MS = 2_000
const WORKLOADS = 20

async function run(context: Context): Promise<Row[]> {
  const missing = whyNoDocker()
  if (missing !== null) throw new Error(missing)
  return withCluster({ nodes: ["ovl", "docker"], start: false }, async (cluster) => {
    const [node, other] = [cluster.node("ovl"), cluster.node("docker")]
    const starts = await startRows(node, other)
    const idle = await withDocker(other, (docker) => idleRow(node, docker, cluster.scratch))
    if (context.profile) context.say(`daemon: heap and stacks: ${mebibytesOf(node.daemon!.pid!, "RssAnon")} MiB`)
    return [...starts, headline(idle), await busyRow(node)]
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
  const [fresh, again]: [Pair[], Pair[]] = [[], []]
  for (let round = 0; round < STARTS; round++) {
    rmSync(node.dataDir, { recursive: true, force: true })
    await withDocker(other, async (docker) => {
      for (const pairs of [fresh, again]) {
        const ovlMs = await startOvl(node)
        await node.stop()
        pairs.push([ovlMs, await untilDockerAnswers(other, docker.launch())])
        await docker.stop()
      }
    })
  }
  const dockerd = `${versioned("dockerd")}, which starts containerd`
  return [
    headline(pairedRow("the daemon's first start, until its API answers", "ms", dockerd, fresh)),
    pairedRow("a second start on the same data", "ms", dockerd, again),
  ]
}

function startOvl(node: TestNode): Promise<number> {
  const client = clientOf(node)
  node.daemon = node.machine.start([...ovlCommand(), "serve", "--name", node.name, "--advertise", node.address])
  return untilAnswer("ovl", node.daemon, () => client.status())
}

function untilDockerAnswers({ machine }: TestNode, dockerd: Background): Promise<number> {
  return untilAnswer("dockerd", dockerd, async () => {
    const response = await fetch("http://docker/_ping", { unix: machine.file("/run/docker.sock"), keepalive: false })
    if ((await response.text()) !== "OK") throw new Error(`status ${response.status}`)
  })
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

/** The daemon is a server, with the store, so etcd counts on the other side. It keeps running. */
async function idleRow(node: TestNode, docker: DockerHost, scratch: string): Promise<Row> {
  const etcd = await startEtcd({ node: docker.node, scratch })
  const dockerd = docker.launch()
  await untilDockerAnswers(docker.node, dockerd)
  await startOvl(node)
  await Bun.sleep(IDLE_MS)
  const pids = [dockerd.pid!, containerdOf(dockerd.pid!), etcd.pid!]
  return {
    what: `resident memory of the daemon, a server, after ${IDLE_MS / 1_000} s idle`,
    unit: "MiB",
    ovl: mebibytesOf(node.daemon!.pid!, "VmRSS"),
    reference: {
      name: ["dockerd", "containerd", "etcd"].map((program) => versioned(program)).join(" + "),
      value: pids.reduce((sum, pid) => sum + mebibytesOf(pid, "VmRSS"), 0),
    },
  }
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

export const daemon: Benchmark = { name: "daemon", summary: "start to first answer, and memory, beside dockerd", run }
