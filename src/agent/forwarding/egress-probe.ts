/**
 * Tries the path from a workload to the outside. The probes are frames that enter the host at the workload's egress
 * interface, so they meet the same bridge, routes, firewall and NAT as its packets, but none of its own rules or routes.
 */
import { type Clock, sleep } from "../../base/clock.ts"
import { bareIp, type Family, familyOf } from "../../model/addresses/ip.ts"
import { answerKey, type ExitBridge, OUTSIDE_ADDRESSES } from "../../model/diagnostics/forwarding.ts"
import type { SoughtPacket } from "../../model/diagnostics/sought-packet.ts"
import { HOST_NAMESPACE, type NamespacePath } from "../../model/kernel/dataplane.ts"
import { PROTOCOL } from "../../packets/fields.ts"
import { PROBE_MARKS, type ProbeId, probeFrame, probeSegment } from "../../packets/forwarding-probe.ts"
import { notObserved, inconclusive } from "../observations/monitor.ts"
import type { ProbeTarget } from "./probe-peers.ts"
import {
  Evidence,
  failing,
  NOT_RECORDING,
  type ProbeIds,
  type ProbeKernel,
  type Verdict,
  working,
} from "./probe-tools.ts"
import { isSameList } from "../../base/same-list.ts"

export const OUTSIDE_PORT = 443
/** The waits after each sending of a probe. A probe is sent again until its outcome is certain. */
const WAITS_MS = [10, 90, 300, 600]

/** A workload's interface on the egress bridge, or a container's on Docker's. */
export interface EgressInterface {
  bridge: ExitBridge
  netns: NamespacePath
  ifname: string
  mac: string
  /** The interface's address in the probed family. */
  address: string
  bridgeMac: string
}

/** Returns the address that a probe in this family is sent from, out of an interface's addresses. */
export function egressAddress(addresses: readonly string[], family: Family): string | undefined {
  return addresses.map(bareIp).find((each) => familyOf(each) === family && !each.startsWith("fe80:"))
}

/** What has become of the packets of one probe. */
interface Outcome {
  /** The reason why the probe has observed nothing, or null. */
  doubt: string | null
  bridgeTransmits: boolean
  outsidePassed: boolean
  targetPassed: boolean
  targetAnswered: boolean
  /** The source address with which the probe has left the host for the target. */
  leftAs: string | undefined
  /** True if the target has answered the same packet from the host's own stack. */
  hostAnswered: boolean
}

export class EgressProbe {
  /** A host that never had a route to the outside has lost nothing. */
  #hadRoute = false
  /** A gateway that never answered may be a placeholder, as on an isolated LAN. */
  #hadGateway = false

  constructor(
    private readonly deps: { kernel: ProbeKernel; clock: Clock; probeIds: ProbeIds },
    private readonly family: Family,
  ) {}

  /** Notes whether the host has a route to the outside. Call it at the start, so that a later loss is a failure. */
  noteRoute(): void {
    const route = this.#route(OUTSIDE_ADDRESSES[this.family])
    this.#hadRoute ||= route !== null
    if (!route?.via) return
    const { via, device } = route
    const { diagnostics, forwarding } = this.deps.kernel
    // A new gateway replaces the recorded one only after it has answered.
    if (!diagnostics.gateways.has(this.family) || forwarding.neighbourAnswers(device, via))
      diagnostics.gateways.set(this.family, { via, device })
  }

  /** Returns true if the host has lost the route to the outside that it had. */
  hasLostRoute(): boolean {
    return this.#hadRoute && this.#route(OUTSIDE_ADDRESSES[this.family]) === null
  }

  /** Notes that the outside has answered a workload. */
  noteAnswer(): void {
    this.#hadGateway = true
  }

  /**
   * Probes whether this host forwards a workload's packets to the outside, and whether `node` answers such packets.
   * `isTargetSilent` is true if `node` was not probed or did not answer; the next probe should then use another node.
   */
  async run(source: EgressInterface, node: ProbeTarget | undefined): Promise<Verdict & { isTargetSilent?: boolean }> {
    const lostRoute = this.#lostRoute(source)
    if (lostRoute) return lostRoute
    const target = node && this.#route(node.address) ? node : undefined
    if (!target && !this.#hadRoute)
      return { ...notObserved("this host has no route to the outside or to another node"), isTargetSilent: true }
    const outcome = await this.#send(source, target, this.#hadRoute)
    const isTargetSilent = !outcome.targetAnswered && !outcome.hostAnswered
    return { ...this.#judge(source, target, outcome), isTargetSilent }
  }

  /** Probes a round trip to a target outside the cluster. */
  async runTo(source: EgressInterface, target: ProbeTarget): Promise<Verdict> {
    const outcome = await this.#send(source, target, false)
    if (outcome.targetAnswered) return working(`${target.name} has answered a probe from a workload's interface`)
    if (outcome.doubt !== null) return inconclusive(outcome.doubt)
    const whom = outcome.hostAnswered ? "this host, but not its workloads" : "neither this host nor its workloads"
    return failing("beyond", `${target.name} answers ${whom}`, roundTrip(source, target, outcome.leftAs))
  }

  #route(to: string, source?: EgressInterface) {
    const { diagnostics } = this.deps.kernel
    return source
      ? diagnostics.route(HOST_NAMESPACE, to, source.address, source.bridge)
      : diagnostics.route(HOST_NAMESPACE, to, null)
  }

  /**
   * Returns a failing verdict if a workload's packets lack the route to the outside or back, and otherwise null. A
   * missing route to the outside is a failure only if this host has had such a route before.
   */
  #lostRoute(source: EgressInterface): Verdict | null {
    this.noteRoute()
    const outside = { address: OUTSIDE_ADDRESSES[this.family], port: OUTSIDE_PORT }
    const back = this.#route(source.address)?.device
    if (back !== source.bridge) {
      const detail = `answers to ${source.address} ${back ? `are routed to ${back}` : "have no route"}`
      // The search follows a packet of the host, which no forward rule drops because of the wrong device.
      return failing("link", detail, [{ protocol: "tcp", from: null, to: source.address, leavesBy: source.bridge }])
    }
    if (!this.#hadRoute || this.#route(outside.address, source)) return null
    return failing("link", "this host does not route packets of workloads to the outside", [requestTo(source, outside)])
  }

  #judge(source: EgressInterface, target: ProbeTarget | undefined, outcome: Outcome): Verdict {
    const { doubt, bridgeTransmits, outsidePassed, targetPassed, targetAnswered, leftAs, hostAnswered } = outcome
    const outside = { address: OUTSIDE_ADDRESSES[this.family], port: OUTSIDE_PORT }
    if (doubt !== null) return inconclusive(doubt)
    if (!bridgeTransmits)
      return failing("link", `${source.bridge} sends nothing to workloads`, [answerTo(source, outside, source.address)])
    if (!outsidePassed && !targetPassed)
      return failing("host", "this host does not forward packets of workloads", [
        requestTo(source, this.#hadRoute || !target ? outside : target),
      ])
    if (target && targetPassed && !targetAnswered && hostAnswered)
      return failing("answer", `${target.name} answers this host, but not its workloads`, [
        ...roundTrip(source, target, leftAs),
      ])
    if (this.#hadRoute && !outsidePassed)
      return failing("filter", "this host does not forward packets of workloads to the outside", [
        requestTo(source, outside),
      ])
    const silentGateway = this.#silentGateway(source)
    if (silentGateway) return failing("beyond", silentGateway, [{ ...requestTo(source, outside), protocol: "arp" }])
    const limit = this.#hadRoute ? "" : "; this host has no default route"
    if (target && targetAnswered)
      return working(`${target.name} has answered a probe from a workload's interface${limit}`)
    const detail = "this host forwards a probe, but no target answers one, so NAT and answers are not tried"
    return { state: "not_observed", detail, hasPassed: true }
  }

  /** Returns the symptom if the kernel gets no MAC for the next hop to the outside, and otherwise null. */
  #silentGateway(source: EgressInterface): string | null {
    const route = this.#route(OUTSIDE_ADDRESSES[this.family], source)
    if (!route?.via) return null
    const answers = this.deps.kernel.forwarding.neighbourAnswers(route.device, route.via)
    this.#hadGateway ||= answers === true
    if (answers !== false || !this.#hadGateway) return null
    return `the gateway ${route.via} of the default route does not answer on ${route.device}`
  }

  async #send(source: EgressInterface, target: ProbeTarget | undefined, triesOutside: boolean): Promise<Outcome> {
    const { kernel, clock, probeIds } = this.deps
    const nextId = probeIds.series()
    const ids = { outside: nextId(), target: nextId(), bridge: nextId(), host: nextId() }
    const frames = probeFrames(source, ids, target, triesOutside)
    const sent = { ids, target, frames: frames.fromWorkload, device: target && this.#route(target.address)?.device }
    using evidence = new Evidence(this.deps, ids.target)
    let outcome = readOutcome(kernel, evidence, sent)
    // A probe to the outside would leave the host if the rule that stops it were missing.
    if (!kernel.forwarding.isRecording(source.bridge)) return { ...outcome, doubt: NOT_RECORDING }
    for (const [round, waitMs] of WAITS_MS.entries()) {
      kernel.forwarding.sendFrames(source.netns, source.ifname, frames.fromWorkload)
      kernel.forwarding.sendFrames(HOST_NAMESPACE, source.bridge, [frames.fromBridge])
      // The host's own probe is left out in the last round, so that its answer cannot be the only one in time.
      const needsControl = round > 0 && round < WAITS_MS.length - 1 && !outcome.hostAnswered
      if (target && needsControl) this.#sendFromHost(target, ids.host, outcome.leftAs)
      await sleep(clock, waitMs)
      outcome = readOutcome(kernel, evidence, sent)
      const { bridgeTransmits, outsidePassed, targetAnswered } = outcome
      if (bridgeTransmits && (outsidePassed || !triesOutside) && (targetAnswered || !target)) break
    }
    // Without the reset, a listening target would keep the half-open connection for a minute.
    if (outcome.targetAnswered) kernel.forwarding.sendFrames(source.netns, source.ifname, frames.resets)
    return outcome
  }

  /**
   * Sends the probe from the host's own stack, which tells a silent target from broken forwarding. It takes the source
   * that NAT has given the workload's probe, because the target's firewall may admit only some of the host's addresses.
   */
  #sendFromHost({ address: to, port }: ProbeTarget, id: ProbeId, leftAs: string | undefined): void {
    const isOwn = leftAs !== undefined && this.#route(leftAs)?.device === "lo"
    const from = isOwn ? leftAs : this.#route(to)?.source
    if (!from) return
    const segment = probeSegment({ protocol: "tcp", mark: PROBE_MARKS.roundTrip, from, to, port, ...id })
    this.deps.kernel.sockets.sendIp(HOST_NAMESPACE, to, PROTOCOL.tcp, [segment], from)
  }
}

/** The identity of each packet of a probe. */
type PacketIds = Record<"outside" | "target" | "bridge" | "host", ProbeId>

/**
 * Builds the frames of a probe. The answer of a round trip is dropped before the bridge, so a further frame tries the
 * bridge's queue. That frame is addressed to the bridge itself, which passes it to no port.
 */
function probeFrames(source: EgressInterface, ids: PacketIds, target: ProbeTarget | undefined, outside: boolean) {
  const macs = { from: source.mac, to: source.bridgeMac }
  const from = source.address
  const stopped = { mark: PROBE_MARKS.stopped, from, to: OUTSIDE_ADDRESSES[familyOf(from)], port: OUTSIDE_PORT }
  const ofTarget = target
    ? [{ mark: PROBE_MARKS.roundTrip, from, to: target.address, port: target.port, ...ids.target }]
    : []
  const ofOutside = outside ? [{ ...stopped, ...ids.outside }] : []
  const fromWorkload = [...ofOutside, ...ofTarget].map((probe) => probeFrame(macs, probe))
  const resets = ofTarget.map((probe) => probeFrame(macs, probe, "rst"))
  const fromBridge = probeFrame({ ...macs, from: source.bridgeMac }, { ...stopped, ...ids.bridge })
  return { fromWorkload, fromBridge, resets }
}

interface Sent {
  ids: PacketIds
  target: ProbeTarget | undefined
  frames: readonly Uint8Array[]
  /** The device by which the target is reached. */
  device: string | undefined
}

/** Reads the evidence, which a workload can neither forge nor spoil by changing the frames at its own interface. */
function readOutcome({ forwarding }: ProbeKernel, evidence: Evidence, { ids, target, frames, device }: Sent): Outcome {
  const passed = forwarding.probeKeys("probes-passed")
  const answered = forwarding.probeKeys("probes-answered")
  const sightings = evidence.sightings()
  const seen = (id: ProbeId) => sightings.filter(({ nonce }) => nonce === id.nonce)
  const left = seen(ids.target).findLast(({ outgoing }) => outgoing)
  const arrivals = evidence.arrivals()
  const answersTo = (port: number | undefined) =>
    arrivals.filter(({ isAnswer, probePort }) => isAnswer && probePort === port)
  const hasEntered = frames.every((frame) =>
    sightings.some(({ bytes, outgoing }) => !outgoing && isSameList(bytes, frame)),
  )
  return {
    doubt: evidence.doubt() ?? (hasEntered ? null : "the workload's egress interface does not send"),
    bridgeTransmits: seen(ids.bridge).length > 0,
    outsidePassed: passed.has(ids.outside.nonce),
    targetPassed: passed.has(ids.target.nonce),
    // An answer has no nonce, so its record counts only if the probe has left and was answered from the target's side.
    targetAnswered:
      target !== undefined &&
      answered.has(answerKey(target.port, ids.target.sourcePort)) &&
      answersTo(left?.probePort).some((each) => each.device === device || each.from === target.address),
    leftAs: left?.from,
    hostAnswered: answersTo(ids.host.sourcePort).some((each) => each.device === device),
  }
}

type Destination = Pick<ProbeTarget, "address" | "port">

export function requestTo(
  { address: from, bridge }: EgressInterface,
  { address: to, port }: Destination,
): SoughtPacket {
  return { protocol: "tcp", from, to, port, arrivesAt: bridge, standsFor: bridge }
}

/** Describes the answer to a workload, which arrives with the destination `to`. */
function answerTo(source: EgressInterface, { address: from, port }: Destination, to: string): SoughtPacket {
  const way = { arrivesAt: true, translated: { to: source.address }, leavesBy: source.bridge } as const
  return { protocol: "tcp", from, to, sourcePort: port, isReply: true, standsFor: source.bridge, ...way }
}

function roundTrip(source: EgressInterface, target: Destination, leftAs: string | undefined): SoughtPacket[] {
  return [requestTo(source, target), answerTo(source, target, leftAs ?? source.address)]
}
