/** Traffic of a full network and of a host with many ports, beside one endpoint and one port. */
import { bareIp } from "../../src/model/addresses/ip.ts"
import { type TestCluster, type TestNode, withCluster } from "../../test/support/cluster.ts"
import { inParallel } from "../../test/support/in-parallel.ts"
import type { Benchmark, Row } from "../benchmark.ts"
import { ACCEPTING_PORT, type ConnectionPath, connectionsRow } from "../connections.ts"
import { grouped } from "../figures.ts"
import { IPERF_PORT, inPairs, type Path, startReceiver, throughputRow } from "../iperf.ts"
import { clientOf, workloadNamespace } from "../nodes.ts"
import { ENDPOINTS, names } from "./load.ts"

const ATTACHES_AT_ONCE = 16
const PORTS = 1_000
const PORTS_PER_WORKLOAD = 50
const FIRST_PORT = 10_000

async function run(): Promise<Row[]> {
  const nodes = ["full", "other"]
  return [await withCluster({ nodes }, endpointsRow), await withCluster({ nodes }, portsRow)]
}

async function endpointsRow(cluster: TestCluster): Promise<Row> {
  const full = await pathOn(cluster, "full", "10.1.0.0/20")
  const empty = await pathOn(cluster, "empty", "10.2.0.0/20")
  const client = clientOf(cluster.node("full"))
  const attach = (name: string) => async () => void (await client.run({ networks: ["full"], name, detach: true }))
  await inParallel(names("idle", ENDPOINTS - 1).map(attach), ATTACHES_AT_ONCE)
  const what = `TCP to another host, from a network with ${grouped(ENDPOINTS)} endpoints on the sender's host`
  return throughputRow(what, "a network with one endpoint on that host", await inPairs(full, empty))
}

/** A new network with one workload on each host. */
async function pathOn(cluster: TestCluster, network: string, subnet: string): Promise<Path> {
  const sender = cluster.node("full")
  const receiver = cluster.node("other")
  sender.ovl(`network create ${network} --subnet ${subnet} --internal`)
  sender.ovl(`run -d --network ${network} --name from-${network}`)
  receiver.ovl(`run -d --network ${network} --name to-${network}`)
  await startReceiver(receiver.machine, `ovl-to-${network}`).waitForOutput("Server listening")
  const to = bareIp(receiver.endpoint(`to-${network}`).ip!)
  return { sender: sender.machine, netns: `ovl-from-${network}`, to, port: IPERF_PORT }
}

/** The last published port is the slowest where rules are tried in order. */
async function portsRow(cluster: TestCluster): Promise<Row> {
  const full = cluster.node("full")
  const other = cluster.node("other")
  full.ovl("network create red")
  // No two are adjacent, so they do not form a range.
  const ports = Array.from({ length: PORTS }, (_, n) => FIRST_PORT + 2 * n)
  const publish = async (node: TestNode, published: number[]): Promise<ConnectionPath> => {
    const name = `${node.name}-${published[0]}`
    const mappings = published.map((port) => `${port}:${ACCEPTING_PORT}`)
    await clientOf(node).run({ networks: ["red"], name, publish: mappings, detach: true })
    const receiver = workloadNamespace(node, name)
    return { sender: cluster.outside.netns, receiver, to: node.address, port: published.at(-1)! }
  }
  const paths: ConnectionPath[] = []
  for (let at = 0; at < PORTS; at += PORTS_PER_WORKLOAD)
    paths.push(await publish(full, ports.slice(at, at + PORTS_PER_WORKLOAD)))
  const what = `new TCP connections from outside to the last of ${grouped(PORTS)} published ports`
  return connectionsRow(what, "ovl with one port", paths.at(-1)!, await publish(other, ports.slice(-1)))
}

export const scaleTraffic: Benchmark = {
  name: "scale-traffic",
  summary: "TCP with 1,000 local endpoints, and connections with 1,000 published ports, beside one of each",
  run,
}
