/** How long a node behind NAT is unreachable after a change of its public address, of which it gets no notice. */
import { OUTSIDE_UNDERLAY, type TestNode, withCluster } from "../test/support/cluster.ts"
import { PingStream, putBehindNat, readdress, untilPath } from "../test/support/tunnel.ts"
import type { Benchmark, Row } from "./benchmark.ts"
import { slowestRow } from "./rows.ts"
import { timed } from "../test/support/statistics.ts"

const MOVES = 3

async function run(): Promise<Row[]> {
  return withCluster({ nodes: ["hub", "home", "laptop"], start: false }, async (cluster) => {
    const [hub, home, laptop] = cluster.nodes as [TestNode, TestNode, TestNode]
    await putBehindNat(cluster, home)
    const router = await putBehindNat(cluster, laptop)
    await hub.serve()
    for (const node of [home, laptop]) await node.launch(["join", hub.address, "--token", hub.ovl("token create")])
    hub.ovl("network create red")
    for (const node of [hub, home, laptop]) node.ovl(`run -d --network red --name ${node.name}`)
    const streams = [hub, home].map((node) => new PingStream(node, node.name, "laptop"))
    const outages: number[] = []
    for (let move = 0; move < MOVES; move++) {
      await untilPath(home, laptop, "direct")
      readdress(router, `192.168.1.${70 + move}`, OUTSIDE_UNDERLAY)
      outages.push(await timed(() => Promise.all(streams.map((stream) => stream.flows(2)))))
    }
    const what = "a node behind NAT gets a new public address, until both other nodes reach it again"
    return [slowestRow(what, "ms", outages)]
  })
}

export const nat: Benchmark = { name: "nat", summary: "the outage when a node behind NAT moves", run }
