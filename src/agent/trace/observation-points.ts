/** Reads the frames of a trace where they pass this node: one packet socket for each namespace on the path. */
import type { CapturedFrame, FrameCapture, PacketSockets } from "../../kernel/kernel.ts"
import { HOST_NAMESPACE, isHiddenPath, type NamespacePath, VXLAN_NAME } from "../../model/kernel/dataplane.ts"
import type { TraceEnd, TracePacket, TracePlace, TraceSighting, TraceTask } from "../../model/diagnostics/trace.ts"
import { decodeFrame, decodeHeaders, decodeVxlan } from "../../packets/decode.ts"
import { FAMILIES } from "../../packets/fields.ts"
import { compileFilter } from "../../packets/filter/compile.ts"
import { any, vxlanCondition } from "../../packets/filter/condition.ts"
import { readTtlAndPort } from "../../packets/trace-mark.ts"
import type { LocalEnd } from "./local-end.ts"
import { MarkReader } from "./mark-reader.ts"

export const SNAPLEN_BYTES = 256
/** The most frames that are taken from one socket in one reading. */
export const FRAMES_MAX = 2_048

/** A frame of the trace at an interface inside a workload. */
export interface WorkloadFrame extends Omit<TracePacket, "isForwarded"> {
  netns: NamespacePath
  device: string
  outgoing: boolean
  /** The frame's destination MAC address. */
  mac: string
  isForOtherHost: boolean
}

export class ObservationPoints {
  readonly #captures = new Map<NamespacePath, FrameCapture>()
  readonly #marks: MarkReader
  /** The sightings of the trace's packets at each end, keyed by place, direction and kind. */
  readonly #sightings: Map<LocalEnd, Map<string, TraceSighting>>
  /** The latest frame for each interface, direction, kind and TTL, in the order in which each was first seen. */
  readonly #frames = new Map<string, WorkloadFrame>()
  /** The destination with which the first request left the network's bridge, if NAT has changed its address. */
  translated: TraceEnd["translated"]

  constructor(sockets: PacketSockets, task: TraceTask, ends: readonly LocalEnd[]) {
    this.#marks = new MarkReader(task.token, task.ports?.protocol)
    this.#sightings = new Map(ends.map((end) => [end, new Map()]))
    try {
      for (const end of ends)
        for (const netns of [...workloadNamespaces(end), end.bridge.netns, HOST_NAMESPACE])
          this.#open(sockets, netns, end)
    } catch (error) {
      this.close()
      throw error
    }
  }

  watched({ netns, bridge }: LocalEnd): TracePlace[] {
    const atBridge: TracePlace[] = this.#captures.has(bridge.netns) ? ["port", "vxlan"] : []
    return [...(netns === null ? [] : ["interface" as const]), ...atBridge, "underlay"]
  }

  /** Returns where the trace's packets were seen at this end, up to the last `read`. */
  sightings(end: LocalEnd): TraceSighting[] {
    return [...this.#sightings.get(end)!.values()]
  }

  /** Returns the frames seen inside the end's workload up to the last `read`, without frames of earlier legs. */
  frames(end: LocalEnd): WorkloadFrame[] {
    return [...this.#frames.values()].filter(({ netns }) => workloadNamespaces(end).includes(netns))
  }

  read(): void {
    for (const [netns, socket] of this.#captures)
      for (const frame of socket.drain(FRAMES_MAX))
        for (const end of this.#sightings.keys()) this.#record(end, netns, frame)
  }

  close(): void {
    for (const socket of this.#captures.values()) socket.close()
  }

  #open(sockets: PacketSockets, netns: NamespacePath | null, end: LocalEnd): void {
    if (netns === null || this.#captures.has(netns)) return
    const capture = sockets.captureFrames(netns, filterOf(end, this.#marks))
    if (capture) this.#captures.set(netns, capture)
  }

  #record(end: LocalEnd, netns: NamespacePath, captured: CapturedFrame): void {
    const { bytes, outgoing, interfaceIndex, isForOtherHost = false } = captured
    const vxlan = decodeVxlan(bytes, end.vxlanPort)
    const inner = bytes.subarray(vxlan?.innerAt ?? 0)
    const mark = this.#marks.read(inner, netns === HOST_NAMESPACE && !vxlan)
    if (!mark || (vxlan && end.task.way === "egress")) return
    const { kind } = mark
    const { ttl, port } = readTtlAndPort(inner)
    const packet = end.task.leg?.packet
    if (packet?.kind === kind && ttl > packet.ttl) return
    const device = this.#captures.get(netns)!.interfaceName(interfaceIndex) ?? ""
    if (kind !== "error" && !vxlan && workloadNamespaces(end).includes(netns)) {
      const { macs, ips } = decodeFrame(inner)
      const frame = { netns, device, outgoing, kind, ttl, port, ...ips!, mac: macs.to, isForOtherHost }
      this.#frames.set(`${netns} ${device} ${outgoing} ${kind} ${ttl}`, frame)
    }
    if (kind === "request" && outgoing && port !== null && isHiddenPath(netns) && !packet) {
      const { to } = decodeFrame(inner).ips!
      if (to !== end.task.to) this.translated ??= { to, port }
    }
    const place = vxlan ? "underlay" : placeOf(end, netns, device)
    // On a network without a subnet, flooding also brings the sender the answers that are addressed to a router.
    if (place === null || (place === "interface" && end.role === "source" && isForOtherHost)) return
    // A frame that the bridge sends out of a port is inbound for the workload.
    const inbound = place === "port" ? outgoing : !outgoing
    const sightings = this.#sightings.get(end)!
    const key = `${place} ${inbound} ${mark.kind}`
    const known = sightings.get(key)
    if (known) known.size = Math.max(known.size, mark.size)
    else sightings.set(key, { place, inbound, ...mark, device, headers: decodeHeaders(bytes, end.vxlanPort) })
  }
}

function workloadNamespaces({ netns, exits }: LocalEnd): NamespacePath[] {
  return netns === null ? [] : exits.flatMap((each) => each.netns ?? [])
}

function placeOf({ netns: own, bridge, task }: LocalEnd, netns: NamespacePath, device: string): TracePlace | null {
  if (netns === own) return "interface"
  if (netns !== bridge.netns) return null
  if (device === bridge.port) return "port"
  if (task.way === "overlay") return device === VXLAN_NAME ? "vxlan" : null
  const isEgress = device === bridge.name || /^ovl[0-9a-f]{12}$/.test(device)
  return isEgress || device === "lo" ? null : "underlay"
}

function filterOf({ network, vxlanPort }: LocalEnd, marks: MarkReader): Uint8Array {
  const inner = (at: number) => marks.condition(at)
  const tunnels = FAMILIES.map((family) => vxlanCondition({ family, port: vxlanPort, vnis: [network.vni], inner }))
  return compileFilter(any([inner(0), ...tunnels]), SNAPLEN_BYTES, "any")
}
