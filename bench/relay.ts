/** TCP between two workloads through a server: with a TLS link as one leg, beside the same server's UDP relay. */
import { type TestNode, withCluster } from "../test/support/cluster.ts"
import { linkBytes, putBehindFirewall } from "../test/support/links.ts"
import { addressOf, pings } from "../test/support/tunnel.ts"
import { until } from "../test/support/wait.ts"
import type { Benchmark, Row } from "./benchmark.ts"
import { IPERF_PORT, IPERF_SECONDS, inPairs, type Path, startReceiver, throughputRow } from "./iperf.ts"
import type { Pair } from "./rows.ts"
import { versioned } from "./versions.ts"

const PATH_WAIT_MS = 60_000

async function run(): Promise<Row[]> {
  return withCluster({ nodes: ["hub", "office", "home", "laptop"], start: false }, async (cluster) => {
    const [hub, office, home, laptop] = cluster.nodes as [TestNode, TestNode, TestNode, TestNode]
    const clients = [office, home, laptop]
    for (const node of clients) await putBehindFirewall(cluster, node, node === office ? [] : [hub.address])
    await hub.serve()
    for (const node of clients) await node.launch(["join", hub.address, "--token", hub.ovl("token create")])
    hub.ovl("network create red")
    for (const node of clients) {
      node.ovl(`run -d --network red --name ${node.name}`)
      await startReceiver(node.machine, `ovl-${node.name}`).waitForOutput("Server listening")
    }
    for (const node of [office, home])
      await until(() => pings(node, node.name, "laptop", { waitSeconds: 1 }), `${node.name} has a path`, PATH_WAIT_MS)
    const inKernel = hub.status().tunnel!.implementation === "kernel"
    const beside = `the UDP relay, with ${inKernel ? "the kernel's WireGuard" : versioned("wireguard-go")}`
    const up = await inPairs(pathOf(office, laptop), pathOf(home, laptop))
    const down = await inPairs(pathOf(laptop, office), pathOf(laptop, home))
    const { received, sent } = await linkBytes(hub)
    requireCarried(received, up)
    requireCarried(sent, down)
    return [
      throughputRow("TCP from a host without UDP, over a TLS link and the relay", beside, up),
      throughputRow("TCP to a host without UDP, over the relay and a TLS link", beside, down),
    ]
  })
}

function pathOf(from: TestNode, to: TestNode): Path {
  return { sender: from.machine, netns: `ovl-${from.name}`, to: addressOf(from, to.name), port: IPERF_PORT }
}

/** Links must have carried the first stream of each pair, with headers and acknowledgements, and not the second. */
function requireCarried(bytes: number, pairs: readonly Pair[]): void {
  const measured = pairs.reduce((sum, [gigabits]) => sum + (gigabits * 1e9 * IPERF_SECONDS) / 8, 0)
  if (bytes < measured || bytes > 1.8 * measured)
    throw new Error(`TLS links have carried ${bytes} bytes for streams of ${Math.round(measured)}`)
}

export const relay: Benchmark = {
  name: "relay",
  summary: "a server's relay over a TLS link, beside its UDP relay",
  run,
}
