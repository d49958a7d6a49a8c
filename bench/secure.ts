/** A secure network and the preferred tunnel beside a bare WireGuard tunnel between the same two hosts, and the loss during a key rotation. */
import { type TestNode, withCluster } from "../test/support/cluster.ts"
import { addressOf, PingStream, untilPair } from "../test/support/tunnel.ts"
import type { Benchmark, Row } from "./benchmark.ts"
import { IPERF_PORT, inPairs, type Path, startReceiver, throughputRow } from "./iperf.ts"
import { faultRow, headline, type Pair, pairedRow } from "./rows.ts"
import { median, timed } from "../test/support/statistics.ts"
import { runningVersion } from "./versions.ts"

const LATENCY_ROUNDS = 15
const PINGS_PER_ROUND = 50
const BARE_PORT = 51_000
export const bareAddress = (at: number) => `10.99.0.${at + 1}`

async function runSecure(): Promise<Row[]> {
  return withCluster({ nodes: ["ovl-1", "ovl-2"] }, async (cluster) => {
    const [sender, receiver] = cluster.nodes as [TestNode, TestNode]
    sender.ovl("network create vault --secure")
    sender.ovl("run -d --network vault --name sender")
    receiver.ovl("run -d --network vault --name receiver")
    const { bare, beside } = await barePath(sender, receiver)
    await startReceiver(receiver.machine, "ovl-receiver").waitForOutput("Server listening")
    const secure: Path = { ...bare, netns: "ovl-sender", to: addressOf(sender, "receiver") }
    return [
      headline(throughputRow("TCP through a secure network", beside, await inPairs(secure, bare)), "readme"),
      latencyRow(secure, bare, beside),
      ...(await rotationRows(sender)),
    ]
  })
}

async function runPreferred(): Promise<Row[]> {
  return withCluster({ nodes: ["ovl-1", "ovl-2"] }, async (cluster) => {
    const [sender, receiver] = cluster.nodes as [TestNode, TestNode]
    const preferred = await preferredPath(sender, receiver)
    const { bare, beside } = await barePath(sender, receiver)
    return [
      throughputRow("TCP through the preferred tunnel, without `--secure`", beside, await inPairs(preferred, bare)),
    ]
  })
}

/** Builds a bare tunnel with the WireGuard that the sender's daemon uses. Returns its path, and its name for a row. */
async function barePath(sender: TestNode, receiver: TestNode): Promise<{ bare: Path; beside: string }> {
  const inKernel = sender.status().tunnel!.implementation === "kernel"
  buildBareTunnel([sender, receiver], inKernel)
  await receiver.machine.start(`iperf3 --server --forceflush --port ${IPERF_PORT}`).waitForOutput("Server listening")
  const bare = { sender: sender.machine, port: IPERF_PORT, netns: null, to: bareAddress(1) }
  return { bare, beside: bareTunnelName(inKernel) }
}

/** Lets the sender prefer the tunnel, as a public address does, and returns the path of a network without options. */
async function preferredPath(sender: TestNode, receiver: TestNode): Promise<Path> {
  await sender.resume({ extra: ["--prefer-tunnel"] })
  sender.ovl("network create shop")
  sender.ovl("run -d --network shop --name client")
  await receiver.untilHasNetwork("shop")
  receiver.ovl("run -d --network shop --name web")
  await untilPair(sender, receiver, "wireguard")
  await startReceiver(receiver.machine, "ovl-web").waitForOutput("Server listening")
  return { sender: sender.machine, port: IPERF_PORT, netns: "ovl-client", to: addressOf(receiver, "web") }
}

/** Call this when both sides of a comparison run. Throws if any host has another wireguard-go than the current one. */
export function wireguardName(inKernel: boolean): string {
  return inKernel ? "the kernel's WireGuard" : runningVersion("wireguard-go")
}

export function bareTunnelName(inKernel: boolean): string {
  return `a bare tunnel of ${wireguardName(inKernel)}`
}

/** From host to host, with the default MTU. In a session of its own like ovl's, as the scheduler groups by session. */
export function buildBareTunnel(nodes: readonly [TestNode, TestNode], inKernel: boolean): void {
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
  const pairs = Array.from({ length: LATENCY_ROUNDS }, (): Pair => [roundTripMs(secure), roundTripMs(bare)])
  return pairedRow(`round trip through a secure network, in runs of ${PINGS_PER_ROUND} pings`, "ms", beside, pairs)
}

async function rotationRows(sender: TestNode): Promise<Row[]> {
  const stream = new PingStream(sender, "sender", "receiver")
  await stream.flows()
  const ms = await timed(() => sender.ovl("node rotate-key --all"))
  const lost = await stream.stop()
  return [
    { what: "`ovl node rotate-key --all` with two nodes, once", unit: "s", ovl: ms / 1_000 },
    faultRow("pings lost during that key rotation", lost.length, stream.requests),
  ]
}

export const secure: Benchmark = {
  name: "secure",
  summary: "a secure network beside a bare WireGuard tunnel, and key rotation",
  run: runSecure,
}

/** This is a benchmark of its own, so that `secure` also runs with releases that lack `--prefer-tunnel`. */
export const preferredTunnel: Benchmark = {
  name: "preferred-tunnel",
  summary: "a network without `--secure` in the preferred tunnel, beside a bare WireGuard tunnel",
  run: runPreferred,
}
