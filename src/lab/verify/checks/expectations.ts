/**
 * Checks the `expect` lines of the lab file, one check each. Responders reply with their name, so that a reply from another
 * workload does not count.
 */
import { PARALLEL_REQUESTS_MAX, REPLY_TIMEOUT_MS, SETTLE_MS, SILENCE_MS } from "../../limits.ts"
import { bareIp, familyOf } from "../../../model/addresses/ip.ts"
import { parsePortMapping } from "../../../model/port-mapping.ts"
import { link, NetlinkSocket } from "../../../netlink/index.ts"
import type { Expectation, HearExpectation, ReachExpectation } from "../../expectation.ts"
import { runLimited } from "../../run-limited.ts"
import { HOST_LINK } from "../../underlay/desired.ts"
import type { Check, Findings } from "../check.ts"
import { askByUdp, ECHO_PORT, readGreeting, type TestListener } from "../test-listeners.ts"
import { groupMac, udpFrame } from "../frames.ts"
import type { VerifyContext, VerifiedWorkload } from "../context.ts"
import { newMarkers, CaptureSet } from "../capture.ts"

const UDP_HEADERS_BYTES = { 4: 28, 6: 48 } as const

/** A workload, node or outside host that takes part in an expectation. */
interface Participant {
  name: string
  netns: string
  /** Interface on its first network, or on the underlay. */
  ifname: string
  workload: VerifiedWorkload | null
}

export function expectationChecks(context: VerifyContext): Check[] {
  return context.topology.expect.map((expectation) => ({
    name: expectation.text,
    run: (findings: Findings) => checkExpectation(context, expectation, findings),
  }))
}

/** Listeners that the expectations about ports need. */
export function testListenersFor(context: VerifyContext): TestListener[] {
  const listeners = new Map<string, TestListener>()
  for (const expectation of context.topology.expect) {
    if (expectation.kind !== "reach" || expectation.port === null) continue
    const { protocol, number } = expectation.port
    const to = targetOf(context, expectation)
    // No test listener on a node itself: there a published port or one of the node's own services must answer.
    const owner = to.owner?.workload ?? publishedPort(context, to.owner, expectation.port)?.workload
    const port = to.owner?.workload ? number : (publishedPort(context, to.owner, expectation.port)?.port ?? number)
    if (!owner) continue
    // Published ports are reached by IPv4, because the underlay of a lab is IPv4.
    const address = to.owner?.workload && familyOf(to.address) === 6 ? to.address : "0.0.0.0"
    const listener = { netns: owner.netns, name: owner.name, protocol, address, port }
    listeners.set(`${owner.netns} ${protocol} ${address} ${port}`, listener)
  }
  return [...listeners.values()]
}

function checkExpectation(context: VerifyContext, expectation: Expectation, findings: Findings): Promise<void> {
  if (expectation.kind === "reach") return checkReach(context, expectation, findings)
  if (expectation.kind === "hear") return checkHear(context, expectation, findings)
  return checkAllPairs(context, expectation.network, findings)
}

function participant({ workloads, hosts, outside }: VerifyContext, name: string): Participant {
  const workload = workloads.find((each) => each.name === name)
  if (workload) return { name, netns: workload.netns, ifname: workload.endpoint.ifname, workload }
  const netns = name === outside.name ? outside.netns : hosts.find((each) => each.name === name)?.netns
  if (netns === undefined) throw new Error(`unknown name ${name}`)
  return { name, netns, ifname: HOST_LINK, workload: null }
}

/** The target address and its owner; `owner` is null if the address is unassigned. */
function targetOf(
  context: VerifyContext,
  { from, to }: ReachExpectation,
): { address: string; owner: Participant | null } {
  const { hosts, outside, workloads } = context
  const source = workloads.find((each) => each.name === from)
  const workload = workloads.find((each) => each.name === to)
  if (workload) return { address: addressFor(workload, source), owner: participant(context, to) }
  const host = hosts.find((each) => each.name === to)
  if (host) return { address: host.vtep, owner: participant(context, to) }
  if (to === outside.name) return { address: outside.address, owner: participant(context, to) }
  return { address: to, owner: ownerOf(context, to, source) }
}

/** The workload's address on a network that both share, else on its first network. */
function addressFor(workload: VerifiedWorkload, source: VerifiedWorkload | undefined): string {
  const shared = workload.endpoints.find(({ network }) =>
    source?.endpoints.some((each) => each.network.id === network.id),
  )
  return bareIp((shared ?? workload.endpoints[0]!).endpoint.ip ?? "")
}

/** Several workloads may have the address on different networks: this picks the one on a network of `source`. */
function ownerOf(context: VerifyContext, address: string, source: VerifiedWorkload | undefined): Participant | null {
  const { hosts, outside, workloads, topology } = context
  const host = hosts.find((each) => each.vtep === address)
  if (host) return participant(context, host.name)
  if ([outside.address, bareIp(topology.outside.underlay)].includes(address)) return participant(context, outside.name)
  const hasAddress = (each: VerifiedWorkload, network: string) =>
    each.endpoints.some(
      ({ network: own, endpoint }) =>
        own.id === network && [endpoint.ip, endpoint.ip6].some((ip) => ip && bareIp(ip) === address),
    )
  for (const { network } of source?.endpoints ?? []) {
    const owner = workloads.find((each) => hasAddress(each, network.id))
    if (owner) return participant(context, owner.name)
  }
  return null
}

/** The workload and its port behind a published port of a node. */
function publishedPort(
  { topology, workloads }: VerifyContext,
  owner: Participant | null,
  wanted: { protocol: "tcp" | "udp"; number: number },
): { workload: VerifiedWorkload; port: number } | null {
  if (owner === null || owner.workload) return null
  for (const { name, host, publish } of topology.workloads) {
    if (host !== owner.name) continue
    for (const mapping of publish.map(parsePortMapping)) {
      const offset = wanted.number - mapping.hostPort
      if (mapping.protocol !== wanted.protocol || offset < 0 || offset >= mapping.count) continue
      const workload = workloads.find((each) => each.name === name)
      if (workload) return { workload, port: mapping.port + offset }
    }
  }
  return null
}

async function checkReach(context: VerifyContext, expectation: ReachExpectation, findings: Findings): Promise<void> {
  const from = participant(context, expectation.from)
  const { address, owner } = targetOf(context, expectation)
  const { port, holds } = expectation
  const behind = port === null ? null : publishedPort(context, owner, port)
  const wanted = behind?.workload.name ?? owner?.name ?? null
  const answer = await answerOf(from, address, expectation)
  const fact = `${from.name} to ${address}: ${answer.text}`
  if (!holds) return findings.expect(answer.name === null, fact, fact)
  const isRight = answer.name !== null && (answer.name === "" || answer.name === wanted)
  findings.expect(isRight, fact, answer.name === null ? fact : `${fact}, not ${wanted}`)
}

/** `name` is null without a reply, "" if the reply has no name. */
async function answerOf(
  from: Participant,
  address: string,
  { port, bytes, holds, text }: ReachExpectation,
): Promise<{ name: string | null; text: string }> {
  const timeoutMs = holds ? REPLY_TIMEOUT_MS : SILENCE_MS
  if (port?.protocol === "tcp") {
    const name = await readGreeting(from.netns, address, port.number, timeoutMs)
    const outcome = name === null ? "no connection" : name === "" ? "connected" : name
    return { name, text: `${outcome} at tcp ${port.number}` }
  }
  const marker = newMarkers("expect")(text.replaceAll(" ", "_").slice(0, MARKER_MAX_CHARS))
  if (bytes !== null) {
    const mtu = mtuOf(from)
    if (bytes > mtu) return { name: null, text: `${bytes} bytes do not fit: ${from.ifname} carries ${mtu}` }
  }
  const question = bytes === null ? marker : padToPacketSize(marker, bytes, address)
  const answer = await askByUdp(from.netns, address, question, timeoutMs, port?.number ?? ECHO_PORT)
  const size = bytes === null ? "" : ` with ${bytes} bytes`
  const where = port === null ? "" : ` at udp ${port.number}`
  return { name: answer?.name ?? null, text: `${answer?.name ?? "no reply"}${where}${size}` }
}

const MARKER_MAX_CHARS = 64

/** Exported for tests. Pads the marker so that the IP packet to this address has `bytes` bytes. */
export function padToPacketSize(marker: string, bytes: number, address: string): string {
  return marker.padEnd(bytes - UDP_HEADERS_BYTES[familyOf(address)], "x")
}

function mtuOf({ netns, ifname }: Participant): number {
  using socket = NetlinkSocket.open({ namespace: netns })
  return link.get(socket, ifname)?.mtu ?? 0
}

/** Sends one frame to a multicast group on the network that both share. */
async function checkHear(
  context: VerifyContext,
  { from, to, group, holds }: HearExpectation,
  findings: Findings,
): Promise<void> {
  const [receiver, sender] = [participant(context, from).workload!, participant(context, to).workload!]
  const on = (workload: VerifiedWorkload, network: string) =>
    workload.endpoints.find((each) => each.network.id === network)?.endpoint
  const shared = sender.endpoints.find(({ network }) => on(receiver, network.id))
  const own = shared?.endpoint ?? sender.endpoint
  const destination = (shared && on(receiver, shared.network.id)) ?? receiver.endpoint
  using captures = new CaptureSet()
  const senderCapture = captures.open(sender.netns, own.ifname)
  const receiverCapture = captures.open(receiver.netns, destination.ifname)
  const marker = newMarkers("hear")(`${to}>${from}`)
  const source = own.ip && familyOf(own.ip) === 4 ? bareIp(own.ip) : "0.0.0.0"
  const addresses = { mac: groupMac(group), sourceMac: own.mac, source, destination: group }
  senderCapture.send(udpFrame({ ...addresses, port: ECHO_PORT, text: marker }))
  if (!holds) await Bun.sleep(SILENCE_MS - SETTLE_MS)
  await captures.waitUntil(() => !holds || receiverCapture.received(marker))
  const arrived = receiverCapture.received(marker)
  const fact = `${to} to ${group}: ${arrived ? "received" : "not received"} by ${from}`
  findings.expect(arrived === holds, fact, fact)
}

async function checkAllPairs(context: VerifyContext, network: string, findings: Findings): Promise<void> {
  const members = context.workloads.flatMap((workload) =>
    workload.endpoints
      .filter((each) => each.network.name === network)
      .flatMap(({ endpoint: { ip } }) => (ip === null ? [] : [{ workload, ip: bareIp(ip) }])),
  )
  const marker = newMarkers("all")
  const pairs = members.flatMap((from) => members.filter((to) => to !== from).map((to) => ({ from, to })))
  await runLimited(pairs, PARALLEL_REQUESTS_MAX, async ({ from, to }) => {
    const name = `${from.workload.name}>${to.workload.name}`
    const answer = await askByUdp(from.workload.netns, to.ip, marker(name), REPLY_TIMEOUT_MS)
    const fact = `${from.workload.name} to ${to.ip}: ${answer?.name ?? "no reply"}`
    findings.expect(answer?.name === to.workload.name, fact, fact)
  })
}
