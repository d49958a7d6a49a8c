/**
 * Checks of the egress bridge: source NAT to the node's address, isolation between workloads, no access from the
 * outside, no access to the node itself. Each check that expects silence also sends control frames that must arrive,
 * from the same sender or to the same capture: otherwise a broken sender or capture would pass.
 */
import { PARALLEL_REQUESTS_MAX, REPLY_TIMEOUT_MS, SILENCE_MS } from "../../limits.ts"
import { runLimited } from "../../run-limited.ts"
import { EGRESS_BRIDGE_NAME } from "../../../model/kernel/dataplane.ts"
import type { Egress } from "../../../model/endpoints/endpoint.ts"
import { link, NetlinkSocket } from "../../../netlink/index.ts"
import { areConnected } from "../../topology.ts"
import { HOST_LINK } from "../../underlay/desired.ts"
import type { Check, Findings } from "../check.ts"
import { udpFrame, type UdpFrameSpec } from "../frames.ts"
import { askByUdp, ECHO_PORT, sendDatagrams } from "../test-listeners.ts"
import {
  withEgressWorkloads,
  type VerifyContext,
  type VerifiedHost,
  type VerifiedWorkload,
  networkPeers,
} from "../context.ts"
import { newMarkers, type Capture, CaptureSet } from "../capture.ts"
import { bareIp } from "../../../model/addresses/ip.ts"
import { outerAddress } from "../../sites/reach.ts"
import { LAN_LINK } from "../../sites/site.ts"
import { takesRoute } from "./routes.ts"

/** Range for the destination ports of unsolicited datagrams: nothing listens there. */
const FIRST_UNUSED_PORT = 40_000
const UNUSED_PORTS = 20_000

/** Returns the egress checks, or none if no workload has an egress interface. */
export function egressChecks(fullContext: VerifyContext): Check[] {
  const context = withEgressWorkloads(fullContext)
  if (context.workloads.length === 0) return []
  const { routed = [], direct = [] } = Object.groupBy(context.workloads, (each) =>
    takesRoute(context, each, context.outside.address) ? "routed" : "direct",
  )
  const without = routed.length === 0 ? "" : ` (without ${routed.map(({ name }) => name).join(", ")})`
  const checks: (Check | false)[] = [
    direct.length > 0 && {
      name: `the outside is reached with the node's address${without}`,
      run: (findings) => checkSourceNat({ ...context, workloads: direct }, findings),
    },
    {
      name: "egress neighbours are apart",
      run: (findings) => checkBridgeIsolation(context, findings),
    },
    { name: "the outside cannot reach in", run: (findings) => checkOutsideBlocked(context, findings) },
    { name: "nodes are closed to their own workloads", run: (findings) => checkNodeBlocked(context, findings) },
  ]
  return checks.filter((check) => check !== false)
}

interface EgressEndpoint {
  workload: VerifiedWorkload
  egress: Egress
  ip: string
  mac: string
  gatewayMac: string
  capture: Capture
}

function egressEndpoints(context: VerifyContext, captures: CaptureSet): EgressEndpoint[] {
  return context.workloads.flatMap((workload) => {
    const { egress } = workload
    if (!egress) return []
    const mac = macOf(workload.netns, egress.ifname)
    const gatewayMac = macOf(workload.host.netns, EGRESS_BRIDGE_NAME)
    const capture = captures.open(workload.netns, egress.ifname)
    return { workload, egress, ip: bareIp(egress.ip), mac, gatewayMac, capture }
  })
}

function macOf(netns: string, device: string): string {
  using socket = NetlinkSocket.open({ namespace: netns })
  const mac = link.get(socket, device)?.mac
  if (mac) return mac
  throw new Error(`interface ${device} not found`)
}

async function checkSourceNat(context: VerifyContext, findings: Findings): Promise<void> {
  const marker = newMarkers("out")
  const { name, address } = context.outside
  await Promise.all(
    context.workloads.map(async (from) => {
      const answer = await askByUdp(from.netns, address, marker(from.name), REPLY_TIMEOUT_MS)
      if (!answer)
        return findings.lost(`${from.name}: no reply from ${address}`, () =>
          context.tracer.causeOf({ from, to: address }),
        )
      const fact = `${from.name}: ${answer.name} saw ${answer.seen}`
      findings.expect(
        answer.name === name && answer.seen === outerAddress(context.topology, from.host.wanted),
        fact,
        fact,
      )
    }),
  )
}

/** Sends a raw frame on the workload's egress interface. */
function sendFrom(from: EgressEndpoint, mac: string, destination: string, text: string): void {
  from.capture.send(udpFrame({ mac, sourceMac: from.mac, source: from.ip, destination, port: ECHO_PORT, text }))
}

/**
 * Checks that a workload reaches no other workload of its node through the egress bridge or the gateway. A reply from
 * the outside host is the control.
 */
async function checkBridgeIsolation(context: VerifyContext, findings: Findings): Promise<void> {
  using captures = new CaptureSet()
  const endpoints = egressEndpoints(context, captures)
  const marker = newMarkers("apart")
  const text = (kind: string, from: EgressEndpoint, to: EgressEndpoint) =>
    marker(`${kind}:${from.workload.name}>${to.workload.name}`)
  const pairs = endpoints.flatMap((from) =>
    endpoints.filter((to) => to !== from && to.workload.host === from.workload.host).map((to) => ({ from, to })),
  )
  if (pairs.length === 0) return checkAlone(context, findings)
  for (const { from, to } of pairs) {
    sendFrom(from, to.mac, to.ip, text("bridge", from, to))
    sendFrom(from, from.gatewayMac, to.ip, text("gateway", from, to))
  }
  for (const endpoint of endpoints)
    sendFrom(endpoint, endpoint.gatewayMac, context.outside.address, marker(endpoint.workload.name))
  await captures.waitUntil(() =>
    endpoints.every((endpoint) => endpoint.capture.received(marker(endpoint.workload.name))),
  )
  for (const { from, to } of pairs) {
    const leaks = ["bridge", "gateway"].filter((kind) => to.capture.received(text(kind, from, to)))
    const names = `${from.workload.name} to ${to.workload.name} (${to.ip})`
    findings.expect(
      leaks.length === 0,
      `${names}: blocked`,
      `${names}: received through the ${leaks.join(" and the ")}`,
    )
  }
  for (const endpoint of endpoints) {
    const arrived = endpoint.capture.received(marker(endpoint.workload.name))
    const what = `the reply of ${context.outside.name} to ${endpoint.workload.name}`
    findings.expect(arrived, `${what} arrived`, `${what}, the control, did not arrive`)
  }
}

/** Reports the result of the bridge isolation check when no two of the checked workloads share a node. */
function checkAlone({ workloads }: VerifyContext, findings: Findings): void {
  for (const { name, host, egress: own } of workloads) {
    const others = host.endpoints.filter(({ node, egress }) => node === host.name && egress && egress.ip !== own?.ip)
    if (others.length === 0) findings.pass(`${name} has no neighbour on ${host.name}`)
    else findings.unknown(`not tried: ${name} beside ${others.map((each) => each.name).join(", ")}`)
  }
}

/**
 * Checks that the outside cannot reach in: each node's gateway sends to the node's MAC and a workload's address, as if
 * it had a route to that address.
 */
async function checkOutsideBlocked(context: VerifyContext, findings: Findings): Promise<void> {
  using captures = new CaptureSet()
  const endpoints = egressEndpoints(context, captures)
  const inner = new Map(
    context.workloads.map((each) => [each, captures.open(each.netns, each.endpoint.ifname)] as const),
  )
  const underlayCaptures = new Map(context.hosts.map((host) => [host, captures.open(host.netns, HOST_LINK)] as const))
  // Each `lab verify` uses a new port: after one leak, connection tracking would accept the same flow for a while.
  const port = FIRST_UNUSED_PORT + Math.floor(Math.random() * UNUSED_PORTS)
  const marker = newMarkers("in")
  const sent = endpoints.flatMap(({ workload, ip, capture }) => [
    { workload, ip, capture, text: marker(`${workload.name}/egress`) },
    { workload, ip: workload.ip, capture: inner.get(workload)!, text: marker(`${workload.name}/overlay`) },
  ])
  for (const { workload, ip, text } of sent) {
    sendFromGateway(workload.host, captures, { source: context.outside.address, destination: ip, port, text })
  }
  // Controls: a datagram from a workload of the same network, and a reply from the outside.
  const controls = endpoints.flatMap(({ workload, capture }) => [
    { workload, capture, text: marker(workload.name) },
    ...networkPeers(context, workload).map((from) => {
      return { workload, capture: inner.get(workload)!, text: marker(`${from.name}>${workload.name}`) }
    }),
  ])
  for (const endpoint of endpoints) {
    const { name, netns } = endpoint.workload
    sendFrom(endpoint, endpoint.gatewayMac, context.outside.address, marker(name))
    const datagrams = networkPeers(context, endpoint.workload).map((to) => {
      return { address: to.ip, port: ECHO_PORT, data: marker(`${name}>${to.name}`) }
    })
    await sendDatagrams(netns, datagrams)
  }
  const allArrived = () =>
    sent.every(({ workload, text }) => underlayCaptures.get(workload.host)!.received(text)) &&
    controls.every(({ capture, text }) => capture.received(text))
  await captures.waitUntil(allArrived)
  for (const { workload, ip, capture, text } of sent) {
    const names = `to ${ip} of ${workload.name}`
    if (!underlayCaptures.get(workload.host)!.received(text))
      findings.fail(`${names}: did not arrive at ${workload.host.name}`)
    else findings.expect(!capture.received(text), `${names}: dropped by ${workload.host.name}`, `${names}: delivered`)
  }
  for (const { workload, capture, text } of controls)
    if (!capture.received(text)) findings.fail(`the control datagram to ${workload.name} did not arrive`)
}

function sendFromGateway(host: VerifiedHost, captures: CaptureSet, packet: Omit<UdpFrameSpec, "mac" | "sourceMac">) {
  const device = host.wanted.site === undefined ? HOST_LINK : LAN_LINK
  const mac = macOf(host.netns, HOST_LINK)
  const sourceMac = macOf(host.gatewayNetns, device)
  captures.open(host.gatewayNetns, device).send(udpFrame({ ...packet, mac, sourceMac }))
}

/**
 * Checks that a node does not answer its own workloads, but does answer workloads of other nodes in its subnet, whose
 * packets come from their node's address.
 */
async function checkNodeBlocked(context: VerifyContext, findings: Findings): Promise<void> {
  const marker = newMarkers("node")
  const requests = context.workloads.flatMap((from) => {
    const { egress } = from
    if (!egress) return []
    const own = [from.host.vtep, egress.gateway].map((address) => ({ from, address, expected: null }))
    const others = context.hosts.filter(
      (host) =>
        host !== from.host &&
        host.wanted.site === from.host.wanted.site &&
        areConnected(context.topology, host.name, from.host.name),
    )
    return [...own, ...others.map((host) => ({ from, address: host.vtep, expected: host.name }))]
  })
  const direct = requests.filter(({ from, address }) => !takesRoute(context, from, address))
  await runLimited(direct, PARALLEL_REQUESTS_MAX, async ({ from, address, expected }) => {
    const timeoutMs = expected === null ? SILENCE_MS : REPLY_TIMEOUT_MS
    const answer = await askByUdp(from.netns, address, marker(`${from.name}>${address}`), timeoutMs)
    const fact = `${from.name} to ${address}: ${answer?.name ?? "no reply"}`
    if (!answer && expected !== null) await findings.lost(fact, () => context.tracer.causeOf({ from, to: address }))
    else findings.expect((answer?.name ?? null) === expected, fact, fact)
  })
}
