/** One TCP stream between workloads of two hosts, through the overlay of ovl and through an equal hand-built VXLAN. */
import { macOfIpv4 } from "../src/model/addresses/mac.ts"
import { parseInterfaceAddress } from "../src/model/addresses/ipv4.ts"
import { type TestCluster, withCluster } from "../test/support/cluster.ts"
import type { Background } from "../test/support/host.ts"
import { until } from "../test/support/wait.ts"
import type { Benchmark, Row } from "./benchmark.ts"
import { addWorkload, buildNetwork } from "./hand-built.ts"
import { gigabits, IPERF_PORT, inPairs, type Path, startReceiver, throughputRow } from "./iperf.ts"
import { clientOf } from "./nodes.ts"
import { headline, type Pair } from "./rows.ts"

const JUMBO_ROUNDS = 3
const SENDER_IP = "10.65.10.11"
const RECEIVER_IP = "10.65.10.12"

async function run(): Promise<Row[]> {
  return withCluster({ nodes: ["ovl-1", "ovl-2"] }, async (cluster) => {
    const receivers: Background[] = []
    const overlay = await overlayPath(cluster, receivers)
    const byHand = await handBuiltPath(cluster, receivers)
    for (const receiver of receivers) await receiver.waitForOutput("Server listening")
    const what = "TCP through the overlay between two hosts"
    const plain = throughputRow(what, "a VXLAN built by hand", inPairs(overlay, byHand))
    return [headline(plain), await jumboRow(cluster, overlay)]
  })
}

/** A veth pair passes 64 KiB at once whatever its MTU; without segmentation offload it carries frames, as a wire does. */
async function jumboRow(cluster: TestCluster, overlay: Path): Promise<Row> {
  const nodes = [cluster.node("ovl-1"), cluster.node("ovl-2")]
  const measure = () => Array.from({ length: JUMBO_ROUNDS }, () => gigabits(overlay))
  for (const { machine } of nodes) machine.run("ip link set eth0 gso_max_segs 1")
  const plain = measure()
  for (const { machine, address } of nodes) {
    cluster.underlay.run(`ip link set p${address.split(".")[3]} mtu 9000`)
    machine.run("ip link set eth0 mtu 9000")
  }
  await until(() => nodes.every((node) => node.network("red").mtu === 8950), "the network has MTU 8950")
  const pairs = measure().map((jumbo, round): Pair => [jumbo, plain[round]!])
  const what = "TCP through the overlay, underlay with MTU 9000 and without segmentation offload"
  return throughputRow(what, "ovl with MTU 1500", pairs)
}

async function overlayPath(cluster: TestCluster, receivers: Background[]): Promise<Path> {
  const [sender, receiver] = [cluster.node("ovl-1"), cluster.node("ovl-2")]
  await clientOf(sender).create("networks", { name: "red", subnets: [{ subnet: "10.65.10.0/24" }] })
  await clientOf(sender).run({ networks: ["red"], name: "sender", ip: SENDER_IP, detach: true })
  await clientOf(receiver).run({ networks: ["red"], name: "receiver", ip: RECEIVER_IP, detach: true })
  receivers.push(startReceiver(receiver.machine, "ovl-receiver"))
  return { sender: sender.machine, netns: "ovl-sender", to: RECEIVER_IP, port: IPERF_PORT }
}

/** Two more hosts on the same underlay. */
async function handBuiltPath(cluster: TestCluster, receivers: Background[]): Promise<Path> {
  const [sender, receiver] = [await cluster.addNode("hand-1"), await cluster.addNode("hand-2")]
  const ends = [
    { node: sender, other: receiver, name: "sender", ip: SENDER_IP, otherIp: RECEIVER_IP },
    { node: receiver, other: sender, name: "receiver", ip: RECEIVER_IP, otherIp: SENDER_IP },
  ]
  for (const { node, other, name, ip, otherIp } of ends) {
    buildNetwork(node, [{ ip: otherIp, mac: macOf(otherIp), vtep: other.address }])
    addWorkload(node, name, { ip, mac: macOf(ip) })
  }
  receivers.push(startReceiver(receiver.machine, "receiver"))
  return { sender: sender.machine, netns: "sender", to: RECEIVER_IP, port: IPERF_PORT }
}

function macOf(ip: string): string {
  return macOfIpv4(parseInterfaceAddress(`${ip}/24`).address)
}

export const throughput: Benchmark = {
  name: "throughput",
  summary: "TCP between two hosts, beside a VXLAN built by hand",
  run,
}
