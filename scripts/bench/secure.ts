/** A secure network beside a bare WireGuard tunnel between the same two hosts, and the loss during a key rotation. */
import type { TestNode } from "../../test/support/cluster.ts"
import { addressOf, PingStream } from "../../test/support/tunnel.ts"
import type { Benchmark, Row } from "./benchmark.ts"
import { IPERF_PORT, inPairs, type Path, startReceiver, throughputRow } from "./iperf.ts"
import { withCluster } from "./nodes.ts"
import { median, medianRatio, timed } from "./statistics.ts"

const THROUGHPUT_GOAL = 0.9
const LATENCY_GOAL = 1.2
const LATENCY_ROUNDS = 15
const PINGS_PER_ROUND = 50
const BARE_PORT = 51_820
const bareAddress = (at: number) => `10.99.0.${at + 1}`

async function run(): Promise<Row[]> {
  return withCluster({ nodes: ["ovl-1", "ovl-2"] }, async (cluster) => {
    const [sender, receiver] = cluster.nodes as [TestNode, TestNode]
    sender.ovl("network create vault --secure")
    sender.ovl("run -d --network vault --name sender")
    receiver.ovl("run -d --network vault --name receiver")
    const { implementation } = sender.status().tunnel!
    buildBareTunnel([sender, receiver], implementation === "kernel")
    await startReceiver(receiver.machine, "ovl-receiver").waitForOutput("Server listening")
    await receiver.machine.start(`iperf3 --server --forceflush --port ${IPERF_PORT}`).waitForOutput("Server listening")
    const from = { sender: sender.machine, port: IPERF_PORT }
    const secure: Path = { ...from, netns: "ovl-sender", to: addressOf(sender, "receiver") }
    const bare: Path = { ...from, netns: null, to: bareAddress(1) }
    const beside = `a bare tunnel (${implementation})`
    return [
      throughputRow("TCP through a secure network", beside, inPairs(secure, bare), THROUGHPUT_GOAL),
      latencyRow(secure, bare, beside),
      await rotationRow(sender),
    ]
  })
}

/** From host to host, with the default MTU. In a session of its own like ovl's, as the scheduler groups by session. */
function buildBareTunnel(nodes: readonly [TestNode, TestNode], inKernel: boolean): void {
  const keys = nodes.map(({ machine }) => machine.sh("wg genkey | tee /run/bare.key | wg pubkey").trim())
  for (const [at, { machine }] of nodes.entries()) {
    const peer = `peer ${keys[1 - at]} allowed-ips ${bareAddress(1 - at)} endpoint ${nodes[1 - at]!.address}:${BARE_PORT}`
    machine.sh(`set -e
      ${inKernel ? "ip link add bare type wireguard" : "setsid -w wireguard-go bare"}
      wg set bare private-key /run/bare.key listen-port ${BARE_PORT} ${peer}
      ip addr add ${bareAddress(at)}/24 dev bare
      ip link set bare up`)
  }
}

function roundTripMs({ sender, netns, to }: Path): number {
  const output = sender.run(
    `${netns === null ? "" : `ip netns exec ${netns}`} ping -n -i 0.002 -c ${PINGS_PER_ROUND} ${to}`,
  )
  return median([...output.matchAll(/time=([\d.]+) ms/g)].map(([, ms]) => Number(ms)))
}

function latencyRow(secure: Path, bare: Path, beside: string): Row {
  const pairs = Array.from({ length: LATENCY_ROUNDS }, () => [roundTripMs(secure), roundTripMs(bare)] as const)
  const [ovlMs, referenceMs] = [median(pairs.map(([ms]) => ms)), median(pairs.map(([, ms]) => ms))]
  const ratio = medianRatio(pairs)
  return {
    what: "round trip through a secure network",
    ovl: `${ovlMs.toFixed(3)} ms`,
    reference: `${referenceMs.toFixed(3)} ms, ${beside} by hand`,
    comparison: ratio.toFixed(2),
    goal: `at most ${LATENCY_GOAL}`,
    reached: ratio <= LATENCY_GOAL,
    figures: { ovlMs, referenceMs, ratio },
  }
}

async function rotationRow(sender: TestNode): Promise<Row> {
  const stream = new PingStream(sender, "sender", "receiver")
  await stream.flows()
  const ms = await timed(() => sender.ovl("node rotate-key --all"))
  const lost = (await stream.stop()).length
  return {
    what: "new keys for two nodes under 100 pings a second",
    ovl: `${lost} lost, in ${(ms / 1_000).toFixed(1)} s`,
    reference: "-",
    comparison: "-",
    goal: "none lost",
    reached: lost === 0,
    figures: { lost, ms },
  }
}

export const secure: Benchmark = {
  name: "secure",
  summary: "a secure network beside a bare WireGuard tunnel, and key rotation",
  run,
}
