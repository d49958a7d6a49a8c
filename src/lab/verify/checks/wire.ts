/**
 * Every workload sends one request to every other workload of its network, with empty neighbour caches, while all
 * frames at the workloads and on the underlay are captured. The checks evaluate the replies and the captured frames.
 */
import { flushNeighbours } from "../../underlay/apply.ts"
import { VXLAN_PORT } from "../../../base/limits.ts"
import { PARALLEL_REQUESTS_MAX, REPLY_TIMEOUT_MS } from "../../limits.ts"
import { runLimited } from "../../run-limited.ts"
import { PROBE_VNI } from "../../../model/diagnostics/probe-packet.ts"
import { isTransitMac } from "../../../model/services/transit.ts"
import { link, NetlinkSocket } from "../../../netlink/index.ts"
import { HOST_LINK } from "../../underlay/desired.ts"
import type { Check, Findings } from "../check.ts"
import { type ArpMessage, isGroupMac, parseArp, parseFrame, parseVxlan, type VxlanFrame } from "../frames.ts"
import { type Answer, askByUdp } from "../test-listeners.ts"
import {
  isTunnelled,
  withPlainWorkloads,
  type VerifyContext,
  type VerifiedHost,
  type VerifiedWorkload,
  networkPeers,
} from "../context.ts"
import { hasMarker, newMarkers, type Capture, CaptureSet } from "../capture.ts"
import { besideFaults } from "./faults.ts"

const IP_AND_UDP_BYTES = 28
/** The largest full-size test packet. It leaves room in a datagram for what the reply adds. */
export const FULL_SIZE_MAX_BYTES = 65_000
/** The most full-size requests in parallel: this many jumbo frames fit into a responder's receive buffer. */
export const PARALLEL_FULL_SIZE_MAX = 16

interface Exchange {
  from: VerifiedWorkload
  to: VerifiedWorkload
  marker: string
  answer: Answer | null
  /** True if small packets pass, but packets of the network's MTU do not. */
  losesFullSize?: boolean
}

type Pair = Pick<Exchange, "from" | "to">

interface UnderlayRecording {
  host: VerifiedHost
  vxlan: { frame: VxlanFrame; bytes: Uint8Array }[]
  frames: Uint8Array[]
  /** The ARP messages that were captured on the underlay itself, outside VXLAN. */
  arp: ArpMessage[]
}

interface Recording {
  exchanges: Exchange[]
  underlays: UnderlayRecording[]
  /** The ARP messages that were captured at each workload's own interface. */
  arp: Map<VerifiedWorkload, { outgoing: boolean; message: ArpMessage }[]>
}

/**
 * Returns the checks of reachability and encapsulation. The first of them to run captures the traffic for all; no other
 * check may send frames at that time.
 */
export function wireChecks(fullContext: VerifyContext): Check[] {
  const context = withPlainWorkloads(fullContext)
  const pairs = context.workloads.flatMap((from) => networkPeers(context, from).map((to) => ({ from, to })))
  const names = new Set(pairs.map(({ from }) => from.network.name))
  const crossing = pairs.filter(({ from, to }) => from.host !== to.host)
  const networksOf = (ip: string) => new Set(pairs.filter(({ to }) => to.ip === ip).map(({ to }) => to.network.id))
  const shared = pairs.some(({ to }) => networksOf(to.ip).size > 1)
  let recording: Promise<Recording> | undefined
  const fromRecording = (read: (recording: Recording, findings: Findings) => unknown) => async (findings: Findings) => {
    recording ??= record(context).then(withFullSize)
    await read(await recording, findings)
  }
  const checks: Check[] = context.topology.networks
    .filter(({ name }) => names.has(name))
    .map(({ name }) => ({
      name: `${name}: all pairs reach each other${leftOut(fullContext, context, name)}${besideFaults(context, name)}`,
      run: fromRecording((record, findings) => checkReachability(context, record, name, findings)),
    }))
  if (shared)
    checks.push({
      name: "the same address is another workload in each network",
      run: fromRecording(checkSharedAddresses),
    })
  const encrypted = (name: string, isMeant: (pair: Pair) => boolean) => {
    const run = fromRecording((record, findings) => checkEncryption(record, isMeant, findings))
    if (crossing.some(isMeant)) checks.push({ name, run })
  }
  encrypted("secure networks are encrypted on the underlay", ({ from }) => from.network.secure)
  encrypted("no plain frame of a tunnelled pair leaves a node", (pair) => !pair.from.network.secure && !isPlain(pair))
  if (!crossing.some(isPlain)) return checks
  return [
    ...checks,
    {
      name: "no ARP and no broadcast on the wire",
      run: fromRecording((record, findings) => checkNoArp(context, record, findings)),
    },
    {
      name: "VXLAN on the underlay",
      run: fromRecording((record, findings) => checkEncapsulation(context, record, findings)),
    },
  ]
}

/** Returns a suffix for a check's name that lists the network's workloads outside `checked`. `pairs.ts` checks them. */
function leftOut({ workloads }: VerifyContext, checked: VerifyContext, network: string): string {
  const others = workloads.filter((each) => each.wanted.networks.includes(network) && !checked.workloads.includes(each))
  return others.length === 0 ? "" : ` (without ${others.map(({ name }) => name).join(", ")})`
}

function isPlain({ from, to }: Pair): boolean {
  return !isTunnelled(from.network, from.host, to.host)
}

/** Whether the packets between the two workloads pass this host's underlay interface as plain VXLAN. */
function crossesUnderlayOf({ from, to }: Pair, host: VerifiedHost): boolean {
  return isPlain({ from, to }) && from.host !== to.host && (from.host === host || to.host === host)
}

async function record(context: VerifyContext): Promise<Recording> {
  using captures = new CaptureSet()
  const underlays = context.hosts.map((host) => ({ host, capture: captures.open(host.netns, HOST_LINK) }))
  const workloadCaptures = context.workloads.map((workload) => {
    return { workload, capture: captures.open(workload.netns, workload.endpoint.ifname) }
  })
  for (const workload of context.workloads) forgetNeighbours(workload)
  const marker = newMarkers("wire")
  const pairs = context.workloads.flatMap((from) => networkPeers(context, from).map((to) => ({ from, to })))
  const exchanges: Exchange[] = []
  await captures.readDuring(
    runLimited([...pairs.entries()], PARALLEL_REQUESTS_MAX, async ([at, { from, to }]) => {
      exchanges[at] = await exchange(from, to, marker)
    }),
  )
  const crossings = exchanges.filter(({ from, to }) => from.host !== to.host)
  await captures.waitUntil(() =>
    crossings.every((each) =>
      underlays.every(({ host, capture }) => !crossesUnderlayOf(each, host) || capture.passed(each.marker)),
    ),
  )
  return {
    exchanges,
    underlays: underlays.map(({ host, capture }) => ({ host, ...readUnderlay(capture) })),
    arp: new Map(workloadCaptures.map(({ workload, capture }) => [workload, readArp(capture)])),
  }
}

/**
 * Repeats each answered UDP request between workloads with a packet of the network's MTU. A reply is longer, so its
 * first fragment has that size.
 */
async function withFullSize(recording: Recording): Promise<Recording> {
  const answered = recording.exchanges.filter(({ answer }) => answer !== null)
  await runLimited(answered, PARALLEL_FULL_SIZE_MAX, async (each) => {
    const { from, to, marker } = each
    const question = marker.padEnd(Math.min(from.network.mtu, FULL_SIZE_MAX_BYTES) - IP_AND_UDP_BYTES, ".")
    const ask = () => askByUdp(from.netns, to.ip, question, REPLY_TIMEOUT_MS)
    // The request is tried twice: on a link with planned loss, three packets get through less often than two.
    each.losesFullSize = ((await ask()) ?? (await ask())) === null
  })
  return recording
}

/** Deletes the neighbour entries, so that the next request needs ARP and the check sees which node answers it. */
function forgetNeighbours(workload: VerifiedWorkload): void {
  using socket = NetlinkSocket.open({ namespace: workload.netns })
  const index = link.indexOf(socket, workload.endpoint.ifname)
  flushNeighbours(socket, (row) => row.index === index)
}

async function exchange(
  from: VerifiedWorkload,
  to: VerifiedWorkload,
  markerFor: (name: string) => string,
): Promise<Exchange> {
  const marker = markerFor(`${from.name}>${to.name}`)
  return { from, to, marker, answer: await askByUdp(from.netns, to.ip, marker, REPLY_TIMEOUT_MS) }
}

function readUnderlay(capture: Capture): Omit<UnderlayRecording, "host"> {
  const vxlan: UnderlayRecording["vxlan"] = []
  const arp: ArpMessage[] = []
  for (const { bytes } of capture.frames) {
    const frame = parseVxlan(bytes, VXLAN_PORT)
    if (frame && !isBetweenNodes(frame)) vxlan.push({ frame, bytes })
    const message = arpIn(bytes)
    if (message) arp.push(message)
  }
  return { vxlan, arp, frames: capture.frames.map(({ bytes }) => bytes) }
}

/** Returns true for the nodes' probes of each other, and for connections to the published ports of services. */
function isBetweenNodes({ vni, inner }: VxlanFrame): boolean {
  return vni === PROBE_VNI || (isTransitMac(inner.source) && isTransitMac(inner.destination))
}

function readArp(capture: Capture): { outgoing: boolean; message: ArpMessage }[] {
  return capture.frames.flatMap(({ outgoing, bytes }) => {
    const message = arpIn(bytes)
    return message ? [{ outgoing, message }] : []
  })
}

function arpIn(bytes: Uint8Array): ArpMessage | null {
  const frame = parseFrame(bytes)
  return frame && parseArp(frame)
}

async function checkReachability(
  { tracer }: VerifyContext,
  recording: Recording,
  network: string,
  findings: Findings,
): Promise<void> {
  const report = ({ from, to, answer, losesFullSize }: Exchange) => {
    const question = `${from.name} (${from.ip}) to ${to.ip}`
    const { mtu } = from.network
    if (!answer) return findings.lost(`${question}: no reply`, () => tracer.causeOf({ from, to: to.ip }))
    if (losesFullSize) {
      const fact = `${question}: packets of ${mtu} bytes are lost, small ones pass`
      return findings.lost(fact, () => tracer.causeOf({ from, to: to.ip, bytes: mtu }))
    }
    const isExpected = answer.name === to.name && answer.seen === from.ip
    findings.expect(isExpected, `${question}: ${to.name}`, `${question}: ${answer.name}, which saw ${answer.seen}`)
  }
  await Promise.all(recording.exchanges.filter(({ from }) => from.network.name === network).map(report))
}

function checkSharedAddresses(recording: Recording, findings: Findings): void {
  const answers = new Map<string, Map<string, string>>()
  for (const { from, to, answer } of recording.exchanges) {
    answers.getOrInsert(to.ip, new Map()).set(from.network.name, answer?.name ?? "none")
  }
  for (const [address, byNetwork] of answers) {
    if (byNetwork.size < 2) continue
    const fact = `${address}: ${[...byNetwork].map(([network, name]) => `${name} in ${network}`).join(", ")}`
    const names = new Set(byNetwork.values())
    findings.expect(names.size === byNetwork.size && !names.has("none"), fact, fact)
  }
}

function checkNoArp(context: VerifyContext, recording: Recording, findings: Findings): void {
  for (const [workload, seen] of recording.arp) {
    // Peers on the same node are skipped: the workload may already know them from their own ARP requests.
    for (const to of networkPeers(context, workload).filter((each) => each.host !== workload.host)) {
      const sentRequest = seen.some(
        (arp) => arp.outgoing && arp.message.operation === "request" && arp.message.targetIp === to.ip,
      )
      const answered = seen.find(
        (arp) => !arp.outgoing && arp.message.operation === "reply" && arp.message.senderIp === to.ip,
      )
      if (!sentRequest)
        findings.fail(`${workload.name} sent no ARP request for ${to.ip}: its neighbour cache was not empty`)
      else if (answered?.message.senderMac !== to.mac)
        findings.fail(`${workload.name}: ARP for ${to.ip}: ${answered?.message.senderMac ?? "no reply"}`)
      else findings.pass(`${workload.name}: ARP for ${to.ip} answered by its own node with ${to.mac}`)
    }
  }
  const containers = new Set(context.workloads.map((workload) => workload.ip))
  const vnis = new Set(context.workloads.map((workload) => workload.network.vni))
  for (const { host, vxlan, arp } of recording.underlays) {
    // Networks with --multicast are left out: they carry broadcasts by design.
    const frames = vxlan.filter(({ frame }) => vnis.has(frame.vni))
    const inside = frames.filter(({ frame }) => parseArp(frame.inner)).length
    const groups = frames.filter(({ frame }) => isGroupMac(frame.inner.destination)).length
    const outside = arp.filter((message) => containers.has(message.targetIp) || containers.has(message.senderIp)).length
    const carried = recording.exchanges.filter(({ marker }) =>
      vxlan.some(({ bytes }) => hasMarker(bytes, marker)),
    ).length
    const fact = `underlay of ${host.name}: ${carried} requests, ${inside + outside} ARP, ${groups} broadcasts`
    const isBusy = recording.exchanges.some((each) => crossesUnderlayOf(each, host))
    findings.expect(carried > 0 === isBusy && inside + outside + groups === 0, fact, fact)
  }
}

function checkEncryption(
  { exchanges, underlays }: Recording,
  isMeant: (pair: Pair) => boolean,
  findings: Findings,
): void {
  const frames = underlays.flatMap((underlay) => underlay.frames)
  for (const { from, to, marker, answer } of exchanges) {
    if (!isMeant({ from, to }) || from.host === to.host) continue
    const plain = frames.filter((bytes) => hasMarker(bytes, marker)).length
    const fact = `${from.name} to ${to.name}: ${answer ? "answered" : "no reply"}, readable in ${plain} of ${frames.length} frames`
    findings.expect(answer !== null && plain === 0 && frames.length > 0, fact, fact)
  }
}

function checkEncapsulation(context: VerifyContext, recording: Recording, findings: Findings): void {
  for (const { from, to, marker } of recording.exchanges) {
    if (from.host === to.host) continue
    for (const { host, vxlan } of recording.underlays) {
      if (!crossesUnderlayOf({ from, to }, host)) continue
      const found = vxlan.find(({ bytes }) => hasMarker(bytes, marker))?.frame
      const wanted = `VNI ${from.network.vni} ${from.host.vtep} > ${to.host.vtep} [${from.mac} > ${to.mac}]`
      const actual = found ? describeFrame(found) : "nothing"
      if (actual !== wanted) findings.fail(`${from.name} to ${to.name} at ${host.name}: ${actual}, not ${wanted}`)
    }
  }
  const vteps = new Set(context.hosts.map((host) => host.vtep))
  for (const { host, vxlan } of recording.underlays) {
    const tally = new Map<string, number>()
    for (const { frame } of vxlan) {
      const between = `VNI ${frame.vni} ${frame.outerSource} > ${frame.outerDestination}`
      tally.set(between, (tally.get(between) ?? 0) + 1)
      const known = host.networks.some((network) => network.vni === frame.vni)
      if (!known || !vteps.has(frame.outerSource) || !vteps.has(frame.outerDestination))
        findings.fail(`at ${host.name}: ${describeFrame(frame)}`)
    }
    const counts = [...tally].sort().map(([between, count]) => `${between}: ${count} frames`)
    if (!recording.exchanges.some((each) => crossesUnderlayOf(each, host))) continue
    findings.expect(counts.length > 0, `at ${host.name}: ${counts.join(", ")}`, `at ${host.name}: no VXLAN`)
  }
}

function describeFrame({ vni, outerSource, outerDestination, inner }: VxlanFrame): string {
  return `VNI ${vni} ${outerSource} > ${outerDestination} [${inner.source} > ${inner.destination}]`
}
