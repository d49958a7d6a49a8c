/** What hosts send and compute while nothing happens. All clusters are idle at the same time. */
import { readFileSync } from "node:fs"
import { IDLE_FULL_CHECK_MS } from "../src/base/limits.ts"
import { TestCluster, type TestNode } from "../test/support/cluster.ts"
import { leaderOf, startServers } from "../test/support/servers.ts"
import { countUsage } from "../test/support/thread-usage.ts"
import { pings } from "../test/support/tunnel.ts"
import type { Benchmark, Row } from "./benchmark.ts"
import { nebulaName, startNebula } from "./nebula.ts"
import { clientOf, mebibytesOf } from "./nodes.ts"

/** By then the daemons have shrunk, and their checks have become rare. */
const QUIET_MS = 60_000
/** The measurement includes one round of the rarest probes of a path. */
const MEASURED_MS = IDLE_FULL_CHECK_MS
const MINUTE_MS = 60_000
const MONTH_MS = 30 * 86_400_000
const NETWORKS = 20
const THREE = ["n1", "n2", "n3"]
const FOUR = [...THREE, "n4"]

interface Cost {
  gigabytesAMonth: number
  processorMsAMinute: number
}

async function run(): Promise<Row[]> {
  await using clusters = new AsyncDisposableStack()
  const nodesOf = async (starting: Promise<TestCluster>, setUp?: (cluster: TestCluster) => unknown) => {
    const cluster = clusters.adopt(await starting, (each) => each.close())
    await setUp?.(cluster)
    return cluster.nodes
  }
  const servers = await nodesOf(startServers(THREE))
  const plain = await nodesOf(TestCluster.start({ nodes: FOUR }), (cluster) => shareNetwork(cluster, "--no-secure"))
  const secure = await nodesOf(TestCluster.start({ nodes: FOUR }), (cluster) => shareNetwork(cluster, "--secure"))
  const single = await nodesOf(TestCluster.start({ nodes: ["n1"] }), fillNetworks)
  const threeNebulas = await nodesOf(TestCluster.start({ nodes: THREE, start: false }), startNebula)
  const fourNebulas = await nodesOf(TestCluster.start({ nodes: FOUR, start: false }), startNebula)
  const leader = await leaderOf(servers)
  await Bun.sleep(QUIET_MS)
  const [ofServers, ofClient, ofSecureClient, ofSingle, ofMesh, ofMember] = await Promise.all([
    costOf(servers),
    costOf(plain.slice(-1)),
    costOf(secure.slice(-1)),
    costOf(single),
    costOf(threeNebulas),
    costOf(fourNebulas.slice(-1)),
  ])
  const nebula = nebulaName()
  const mesh = { name: `three hosts of ${nebula}, which has no store`, cost: ofMesh }
  const member = { name: `${nebula} with three peers`, cost: ofMember }
  const over = `over ${MEASURED_MS / MINUTE_MS} minutes`
  const sent = (who: string, cost: Cost, reference: typeof mesh): Row => ({
    what: `traffic that ${who} in 30 days, from a measurement ${over}`,
    unit: "GB",
    ovl: cost.gigabytesAMonth,
    reference: { name: reference.name, value: reference.cost.gigabytesAMonth },
  })
  const computed = (who: string, cost: Cost, reference?: typeof mesh): Row => ({
    what: `processor time in a minute of ${who}, ${over}`,
    unit: "ms",
    ovl: cost.processorMsAMinute,
    ...(reference && { reference: { name: reference.name, value: reference.cost.processorMsAMinute } }),
  })
  const memoryOf = ({ daemon }: TestNode) => mebibytesOf(daemon!.pid!, "RssAnon")
  return [
    sent("three idle servers send together", ofServers, mesh),
    computed("three idle servers together", ofServers, mesh),
    {
      what: "anonymous memory of their leader afterwards",
      unit: "MiB",
      ovl: memoryOf(leader),
      reference: { name: `the lighthouse of ${nebula}`, value: memoryOf(threeNebulas[0]!) },
    },
    sent("an idle client with three peers sends", ofClient, member),
    sent("an idle client with three peers on a secure network sends", ofSecureClient, member),
    computed("an idle client with three peers", ofClient, member),
    computed(`an idle server with ${NETWORKS} networks of two workloads`, ofSingle),
  ]
}

function shareNetwork({ nodes }: TestCluster, option: string): void {
  nodes[0]!.ovl(`network create red ${option}`)
  for (const node of nodes) node.ovl(`run -d --network red --name ${node.name}`)
  const client = nodes.at(-1)!
  for (const { name } of nodes) if (!pings(client, client.name, name)) throw new Error(`no ping to workload ${name}`)
}

async function fillNetworks({ nodes }: TestCluster): Promise<void> {
  const client = clientOf(nodes[0]!)
  for (let n = 0; n < NETWORKS; n++) {
    await client.create("networks", { name: `net${n}` })
    for (const name of [`a${n}`, `b${n}`]) await client.run({ networks: [`net${n}`], name, detach: true })
  }
}

/** Measures what the nodes send with Ethernet's headers, and the processor time of their daemons. */
async function costOf(nodes: readonly TestNode[]): Promise<Cost> {
  const pids = nodes.map(({ daemon }) => daemon!.pid!)
  const sentBytes = () => pids.reduce((sum, pid) => sum + uplinkBytes(pid), 0)
  const before = sentBytes()
  const usage = countUsage(pids)
  await Bun.sleep(MEASURED_MS)
  return {
    gigabytesAMonth: ((sentBytes() - before) * (MONTH_MS / MEASURED_MS)) / 1e9,
    processorMsAMinute: usage().processorMs * (MINUTE_MS / MEASURED_MS),
  }
}

/** Returns the bytes that the process's host has sent on its uplink: the ninth counter in proc_pid_net(5). */
function uplinkBytes(pid: number): number {
  return Number(/^ *eth0:\s*(?:\d+\s+){8}(\d+)/m.exec(readFileSync(`/proc/${pid}/net/dev`, "latin1"))![1])
}

export const idle: Benchmark = { name: "idle", summary: "traffic and processor time of idle hosts, beside nebula", run }
