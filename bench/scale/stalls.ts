/**
 * Measures how long one step holds the event loop of a node that has the most endpoints of a closed network, each with
 * egress. A restart and a reboot include the turns of the daemon's start, before which it answers no name.
 */
import { join } from "node:path"
import { type TestCluster, type TestNode, withCluster } from "../../test/support/cluster.ts"
import { ROOT } from "../../test/support/environment.ts"
import { inParallel } from "../../test/support/in-parallel.ts"
import { hiddenNamespaces, inNetns } from "../../test/support/kernel-view.ts"
import { until } from "../../test/support/wait.ts"
import type { Benchmark, Context, Row } from "../benchmark.ts"
import { grouped } from "../figures.ts"
import { clientOf } from "../nodes.ts"
import { ENDPOINTS, names } from "./load.ts"

const PATIENCE_MS = 300_000
/** The daemon checks its own changes a second later, which belongs to the step. */
const AFTERMATH_MS = 3_000
const LISTED_MIN_MS = 150
const CLOSE = "network update red --closed"
const WORKLOADS = names("w", ENDPOINTS)
const PING = `exec asker ping -c1 -W5 ${WORKLOADS.at(-1)}`
/** The daemon runs from the source, because the executable preloads no file. */
const PROBED_DAEMON = [
  process.execPath,
  `--preload=${join(import.meta.dir, "programs/turn-probe.ts")}`,
  join(ROOT, "src/main.ts"),
]

function run({ say }: Context): Promise<Row[]> {
  return withCluster({ nodes: ["server", "client"], start: false }, async (cluster) => {
    const server = cluster.node("server")
    const node = cluster.node("client")
    await server.serve()
    await startProbed(node, [server.address, "--token", server.ovl("token create"), "--name", node.name])
    const rows: Row[] = []
    for (const [step, work] of Object.entries(stepsOf(cluster, server, node))) {
      const daemon = node.daemon
      const offset = node.daemon!.stderr.length
      const start = performance.now()
      await work()
      await Bun.sleep(AFTERMATH_MS)
      const log = node.daemon!.stderr.slice(node.daemon === daemon ? offset : 0)
      const turns = Array.from(log.matchAll(/^long turn: (\d+) ms$/gm), ([, ms]) => Number(ms))
      const seconds = Math.round((performance.now() - start) / 1_000)
      const long = turns.filter((ms) => ms > LISTED_MIN_MS)
      say(`${step}: ${seconds} s; turns of more than ${LISTED_MIN_MS} ms, in order: ${long.join(", ") || "none"}`)
      const what = `processor time of the longest turn of the event loop, ${grouped(ENDPOINTS)} endpoints: ${step}`
      rows.push({ what, unit: "ms", ovl: Math.max(0, ...turns) })
    }
    return rows
  })
}

function stepsOf(cluster: TestCluster, server: TestNode, node: TestNode): Record<string, () => unknown> {
  const ovl = (on: TestNode, line: string, input?: string) => on.ovl(line, { timeoutMs: PATIENCE_MS, input })
  const repairAfter = async (fault: string) => {
    const { repairs } = node.status().kernel
    inNetns(node, node.hidden("red"), fault)
    await until(() => node.status().kernel.repairs > repairs && node.status().kernel.inSync, "a repair", PATIENCE_MS)
  }
  const resume = async () => {
    await startProbed(node)
    await until(() => node.status().kernel.inSync, "the node is in sync", PATIENCE_MS)
    await until(() => node.try(`exec ${WORKLOADS.at(-1)} true`).status === 0, "the last workload runs", PATIENCE_MS)
    await until(() => server.try(PING).status === 0, "the last workload answers", PATIENCE_MS)
  }
  return {
    attaches() {
      const rules = WORKLOADS.map((to) => ({ from: "asker", to }))
      const red = { subnet: ["10.65.0.0/16"], rules }
      ovl(server, "apply --quiet -", JSON.stringify({ networks: { red } }))
      ovl(server, "run -d --network red --name asker")
      const client = clientOf(node)
      const attach = (name: string) => () => client.run({ networks: ["red"], name, detach: true, restart: "always" })
      return inParallel(WORKLOADS.map(attach), 16)
    },
    // The command fails if the node has not confirmed the change in time, as on a busy machine.
    "closing the network": () => until(() => server.try(CLOSE).status === 0, "the network is closed", PATIENCE_MS),
    "`network inspect --kernel`": () => ovl(node, "network inspect red --kernel"),
    "repair of the tables": () => repairAfter("nft flush ruleset"),
    "repair of the VXLAN device": () => repairAfter("ip link del vxlan1"),
    "full comparison"() {
      const { lastReconcile } = node.status().kernel
      return until(
        () => node.status().kernel.lastReconcile !== lastReconcile,
        "the full pass after a repair",
        PATIENCE_MS,
      )
    },
    async restart() {
      await node.stop()
      await resume()
    },
    async reboot() {
      await node.stop()
      await cluster.powerOff(node)
      await cluster.powerOn(node)
      await resume()
    },
    removal() {
      ovl(server, "network rm --force red")
      return until(() => hiddenNamespaces(node).length === 0, "the network has left the node", PATIENCE_MS)
    },
  }
}

async function startProbed(node: TestNode, args: string[] = []): Promise<void> {
  node.daemon = node.machine.start(["setsid", ...PROBED_DAEMON, "join", ...args, "--advertise", node.address])
  await node.daemon.waitForOutput("is ready", PATIENCE_MS)
}

export const scaleStalls: Benchmark = {
  name: "scale-stalls",
  summary: "the longest turn of the event loop with 1,000 endpoints: repair, restart, reboot, removal",
  run,
}
