/**
 * TCP between two workloads through a server: both ways of its relay beside a bare tunnel, and a TLS link as one leg beside the
 * relay that carries it.
 */
import { type TestNode, withCluster } from "../test/support/cluster.ts"
import { linkBytes, putBehindFirewall } from "../test/support/links.ts"
import { addressOf, closePassthrough, pings, tunnelBytesOf, untilRelayed } from "../test/support/tunnel.ts"
import { until } from "../test/support/wait.ts"
import type { Benchmark, Row } from "./benchmark.ts"
import { IPERF_PORT, IPERF_SECONDS, inPairs, type Path, startReceiver, throughputRow } from "./iperf.ts"
import type { Pair } from "./rows.ts"
import { bareAddress, bareTunnelName, buildBareTunnel, wireguardName } from "./secure.ts"

const PATH_WAIT_MS = 60_000
/** The probes and hellos of the daemons are less than this share of a stream. */
const OTHER_TRAFFIC_MAX = 0.02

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
    const bare = await barePath(await cluster.addNode("bare-1"), await cluster.addNode("bare-2"), inKernel)
    const bareName = bareTunnelName(inKernel)
    const nestedName = `the nested relay, with ${wireguardName(inKernel)}`

    await untilRelayed(home, laptop, "passthrough")
    const passed = await throughRelay(hub, pathOf(home, laptop), bare, { isNested: false })
    closePassthrough(hub)
    await untilRelayed(home, laptop, "nested")
    const nested = await throughRelay(hub, pathOf(home, laptop), bare, { isNested: true })
    const up = await inPairs(pathOf(office, laptop), pathOf(home, laptop))
    const down = await inPairs(pathOf(laptop, office), pathOf(laptop, home))
    const { received, sent } = await linkBytes(hub)
    requireCarried("TLS links", received, up)
    requireCarried("TLS links", sent, down)
    return [
      throughputRow("TCP through the passthrough of a relay", bareName, passed),
      throughputRow("TCP through a nested relay, whose further ports are closed", bareName, nested),
      throughputRow("TCP from a host without UDP, over a TLS link and the relay", nestedName, up),
      throughputRow("TCP to a host without UDP, over the relay and a TLS link", nestedName, down),
    ]
  })
}

function pathOf(from: TestNode, to: TestNode): Path {
  return { sender: from.machine, netns: `ovl-${from.name}`, to: addressOf(from, to.name), port: IPERF_PORT }
}

async function barePath(from: TestNode, to: TestNode, inKernel: boolean): Promise<Path> {
  buildBareTunnel([from, to], inKernel)
  await to.machine.start(`iperf3 --server --forceflush --port ${IPERF_PORT}`).waitForOutput("Server listening")
  return { sender: from.machine, netns: null, to: bareAddress(1), port: IPERF_PORT }
}

/** Throws unless the relay's own tunnel has carried the streams if the path `isNested`, and none of them otherwise. */
async function throughRelay(hub: TestNode, path: Path, bare: Path, { isNested }: { isNested: boolean }) {
  const before = tunnelBytesOf(hub)
  const pairs = await inPairs(path, bare)
  const bytes = tunnelBytesOf(hub) - before
  if (isNested) requireCarried("the relay's tunnels", bytes, pairs)
  else if (bytes > OTHER_TRAFFIC_MAX * streamBytes(pairs))
    throw new Error(`the relay's own tunnel has carried ${bytes} bytes for streams of ${streamBytes(pairs)}`)
  return pairs
}

/** The carrier must have had the first stream of each pair, with headers and acknowledgements, and not the second. */
function requireCarried(carrier: string, bytes: number, pairs: readonly Pair[]): void {
  const measured = streamBytes(pairs)
  if (bytes < measured || bytes > 1.8 * measured)
    throw new Error(`${carrier} have carried ${bytes} bytes for streams of ${measured}`)
}

/** The bytes of the first stream of each pair. */
function streamBytes(pairs: readonly Pair[]): number {
  return Math.round(pairs.reduce((sum, [gigabits]) => sum + (gigabits * 1e9 * IPERF_SECONDS) / 8, 0))
}

export const relay: Benchmark = {
  name: "relay",
  summary: "a relay's passthrough and nested path beside a bare tunnel, and a TLS link",
  run,
}
