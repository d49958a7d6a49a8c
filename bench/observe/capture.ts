/** `ovl capture` beside tcpdump at the same port of the bridge. Both write into a pipe, as for Wireshark. */
import { PacketSocket } from "../../src/linux/net/packet-socket.ts"
import type { TestNode } from "../../test/support/cluster.ts"
import { until } from "../../test/support/wait.ts"
import type { Benchmark, Row } from "../benchmark.ts"
import { grouped } from "../figures.ts"
import { IPERF_SECONDS, startReceiver, throughputRow } from "../iperf.ts"
import { workloadNamespace } from "../nodes.ts"
import { faultRow, type Pair, pairedRow } from "../rows.ts"
import { versioned } from "../versions.ts"
import { DB_IP, DB_PORT, withTwoHosts } from "./two-hosts.ts"

const FRAMES_PER_SECOND = 100_000
const FRAMES = 200_000
const FRAME_BYTES = 60
/** Ethernet and IPv4 headers of a UDP packet. */
const HEADERS = "02420a410a02 020000000001 0800 4500002e 00000000 40110000"
const TCP_ROUNDS = 3
/** tcpdump receives a block that is not full only after a second. */
const TCPDUMP_DELAY_MS = 1_100

interface Capturer {
  node: TestNode
  command: string
}

interface Captured {
  frames: number
  dropped: number
  sent: { packets: number; seconds: number; bits_per_second: number }
}

/** Frames with a foreign MAC end at the port. iperf3's, which cross both hosts, cost too much to reach the rate. */
function sendSmallFrames(node: TestNode): Captured["sent"] {
  using socket = PacketSocket.open({ namespace: workloadNamespace(node, "db"), device: "eth0", protocol: 0x88b5 })
  const frame = Buffer.concat([Buffer.from(HEADERS.replaceAll(" ", ""), "hex")], FRAME_BYTES)
  const start = performance.now()
  const seconds = () => (performance.now() - start) / 1_000
  for (let sent = 0; sent < FRAMES; Bun.sleepSync(1))
    for (const due = Math.min(FRAMES, seconds() * FRAMES_PER_SECOND); sent < due; sent++) socket.send(frame)
  return { packets: FRAMES, seconds: seconds(), bits_per_second: (FRAMES * FRAME_BYTES * 8) / seconds() }
}

function sendTcp({ machine }: TestNode): Captured["sent"] {
  const iperf = `ip netns exec ovl-web iperf3 --client ${DB_IP} --time ${IPERF_SECONDS} --json`
  return machine.json<{ end: { sum_sent: Captured["sent"] } }>(iperf).end.sum_sent
}

async function captured(
  { node, command }: Capturer,
  options: string,
  send: () => Captured["sent"],
  settleMs = 0,
): Promise<Captured> {
  const running = node.machine.start(["bash", "--norc", "-c", `exec ${command} -w - ${options} > >(cat > /dev/null)`])
  await until(
    () => /(capturing|listening) on/.test(running.stderr),
    () => `it captures: ${running.stderr}`,
  )
  const sent = send()
  await Bun.sleep(settleMs)
  running.signal("SIGINT")
  const { stderr } = await running.ended
  const number = (pattern: RegExp) => Number(pattern.exec(stderr)?.[1])
  return { frames: number(/(\d+) \w+ captured/), dropped: number(/(\d+) (?:packets? )?dropped/), sent }
}

function smallFramesRow(where: string, ovl: Captured, tcpdump: Captured): Row {
  const lost = ({ frames, sent }: Captured) => Math.max(0, sent.packets - frames)
  const rate = ({ sent }: Captured) => `${grouped(Math.round(sent.packets / sent.seconds))}/s`
  const what = `frames of ${FRAME_BYTES} bytes at ${rate(ovl)} that \`ovl capture\` ${where} lost`
  const reference = { name: `${versioned("tcpdump")} on the same node at ${rate(tcpdump)}`, value: lost(tcpdump) }
  return { ...faultRow(what, lost(ovl), ovl.sent.packets), reference }
}

function tcpRows(what: string, runs: [Captured, Captured][]): Row[] {
  const pairsOf = (figure: (run: Captured) => number) => runs.map(([ovl, other]): Pair => [figure(ovl), figure(other)])
  const gigabits = pairsOf(({ sent }) => sent.bits_per_second / 1e9)
  const percent = pairsOf(({ frames, dropped }) => (100 * dropped) / (frames + dropped))
  const tcpdump = versioned("tcpdump")
  return [
    throughputRow(`TCP during a capture of ${what}`, tcpdump, gigabits),
    pairedRow("frames that this capture dropped", "%", tcpdump, percent),
  ]
}

async function measure(one: TestNode, two: TestNode): Promise<Row[]> {
  await startReceiver(two.machine, "ovl-db").waitForOutput("Server listening")
  const ovlOn = (node: TestNode) => ({ node, command: `${node.program.join(" ")} capture db` })
  const tcpdump = { node: two, command: `ip netns exec ${two.hidden("red")} tcpdump -n -i ${DB_PORT}` }
  const udp = () => sendSmallFrames(two)
  const reference = await captured(tcpdump, "udp", udp, TCPDUMP_DELAY_MS)
  const rows = [
    smallFramesRow("on the same node", await captured(ovlOn(two), "udp", udp), reference),
    smallFramesRow("from another node", await captured(ovlOn(one), "udp", udp), reference),
  ]
  for (const [what, options] of Object.entries({ "whole frames": "", "128 bytes of each frame": "-s 128" })) {
    const pairs: [Captured, Captured][] = []
    const during = (capturer: Capturer) => captured(capturer, options, () => sendTcp(one))
    for (let round = 0; round < TCP_ROUNDS; round++) pairs.push([await during(ovlOn(two)), await during(tcpdump)])
    rows.push(...tcpRows(what, pairs))
  }
  return rows
}

export const capture: Benchmark = {
  name: "capture",
  summary: "small frames and TCP throughput during a capture, beside tcpdump",
  run: () => withTwoHosts(measure),
}
