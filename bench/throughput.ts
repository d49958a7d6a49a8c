/** TCP between workloads of two hosts: through ovl's overlay, an equal hand-built VXLAN, and Docker's swarm overlay. */
import { macOfAddress } from "../src/model/addresses/mac.ts"
import { type TestCluster, type TestNode, withCluster } from "../test/support/cluster.ts"
import { until } from "../test/support/wait.ts"
import type { Benchmark, Row } from "./benchmark.ts"
import { ACCEPTING_PORT, type ConnectionPath, connectionsRow } from "./connections.ts"
import { addWorkload, buildNetwork } from "./hand-built.ts"
import { gigabits, IPERF_PORT, IPERF_ROUNDS, type Path, startReceiver, throughputRow } from "./iperf.ts"
import { headline, type Pair } from "./rows.ts"
import { runOnOverlay, swarmName, withSwarm } from "./swarm.ts"
import { inTurn } from "./turns.ts"

const JUMBO_ROUNDS = 3
const BY_HAND = "a VXLAN built by hand"
const SUBNET = "10.65.10.0/24"
const SENDER_IP = "10.65.10.11"
const RECEIVER_IP = "10.65.10.12"

/** The workloads of one overlay. Their namespaces are named as for `ip netns`. */
interface Overlay {
  sender: TestNode
  receiver: TestNode
  prefix: string
}

function run(): Promise<Row[]> {
  return withCluster({ nodes: ["ovl-1", "ovl-2"] }, async (cluster) => {
    const ovl = ovlOverlay(cluster)
    const byHand = await handBuiltOverlay(cluster)
    const ovlPath = await streamPath(ovl)
    const handPath = await streamPath(byHand)
    const { rounds, swarm } = await withSwarm(cluster, SUBNET, async ([manager, worker]) => {
      runOnOverlay(manager, "sender", SENDER_IP)
      runOnOverlay(worker, "receiver", RECEIVER_IP)
      const swarmPath = await streamPath({ sender: manager.node, receiver: worker.node, prefix: "" })
      const stream = (path: Path) => () => gigabits(path)
      const rounds = await inTurn(IPERF_ROUNDS, stream(ovlPath), stream(handPath), stream(swarmPath))
      return { rounds, swarm: swarmName() }
    })
    const what = "TCP through the overlay between two hosts"
    const beside = (name: string, place: 1 | 2) =>
      throughputRow(
        what,
        name,
        rounds.map((round) => [round[0], round[place]]),
      )
    const own = connectionPath(ovl)
    const reference = connectionPath(byHand)
    return [
      headline(beside(BY_HAND, 1)),
      headline(beside(swarm, 2), "readme"),
      await connectionsRow("new TCP connections through the overlay", BY_HAND, own, reference),
      await jumboRow(cluster, ovlPath),
    ]
  })
}

async function streamPath({ sender, receiver, prefix }: Overlay): Promise<Path> {
  await startReceiver(receiver.machine, `${prefix}receiver`).waitForOutput("Server listening")
  return { sender: sender.machine, netns: `${prefix}sender`, to: RECEIVER_IP, port: IPERF_PORT }
}

function connectionPath({ sender, receiver, prefix }: Overlay): ConnectionPath {
  return {
    sender: sender.machine.file(`/run/netns/${prefix}sender`),
    receiver: receiver.machine.file(`/run/netns/${prefix}receiver`),
    to: RECEIVER_IP,
    port: ACCEPTING_PORT,
  }
}

/** A veth pair passes 64 KiB at once whatever its MTU; without segmentation offload it carries frames, as a cable does. */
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

function ovlOverlay(cluster: TestCluster): Overlay {
  const sender = cluster.node("ovl-1")
  const receiver = cluster.node("ovl-2")
  sender.ovl(`network create red --subnet ${SUBNET}`)
  sender.ovl(`run -d --network red --name sender --ip ${SENDER_IP}`)
  receiver.ovl(`run -d --network red --name receiver --ip ${RECEIVER_IP}`)
  return { sender, receiver, prefix: "ovl-" }
}

/** Two more hosts on the same underlay. */
async function handBuiltOverlay(cluster: TestCluster): Promise<Overlay> {
  const sender = await cluster.addNode("hand-1")
  const receiver = await cluster.addNode("hand-2")
  const ends = [
    { node: sender, other: receiver, name: "sender", ip: SENDER_IP, otherIp: RECEIVER_IP },
    { node: receiver, other: sender, name: "receiver", ip: RECEIVER_IP, otherIp: SENDER_IP },
  ]
  for (const { node, other, name, ip, otherIp } of ends) {
    buildNetwork(node, [{ ip: otherIp, mac: macOf(otherIp), vtep: other.address }])
    addWorkload(node, name, { ip, mac: macOf(ip) })
  }
  return { sender, receiver, prefix: "" }
}

function macOf(ip: string): string {
  return macOfAddress(ip)
}

export const throughput: Benchmark = {
  name: "throughput",
  summary: "TCP between two hosts, beside a VXLAN built by hand and Docker's swarm overlay",
  run,
}
