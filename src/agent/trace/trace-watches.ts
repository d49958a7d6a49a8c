/** This node's part of traces: watches the packets, and sends them if the source is here. */
import { sleep } from "../../base/clock.ts"
import { OvlError } from "../../base/errors.ts"
import { ADMINISTRATORS, Shares } from "../../base/shares.ts"
import type { PacketSockets } from "../../kernel/kernel.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import type {
  PortReport,
  PortTask,
  TraceEnd,
  TraceFault,
  TraceLeg,
  TraceOnward,
  TraceSighting,
  TraceTask,
} from "../../model/diagnostics/trace.ts"
import { isBehindRelay, managedNamespace } from "../../model/endpoint-kind.ts"
import { encodeDatagramMark, encodeEchoMark, encodeSynMark } from "../../packets/trace-mark.ts"
import { driftFaults } from "./drift-faults.ts"
import { onwardOf } from "./forwarding.ts"
import { hostFaults } from "./host-faults.ts"
import { type LocalEnd, localEnds, placeDetails, type TraceHost } from "./local-end.ts"
import { ObservationPoints } from "./observation-points.ts"
import { PortWatch } from "./port-watch.ts"
import { RuleWatch } from "./rule-watch.ts"
import { isAnswered } from "./steps.ts"
import { PROTOCOL } from "../../packets/fields.ts"
import { relaySource } from "../../model/wireguard/relay.ts"

const WATCHES_MAX = 16
/** A watch that is not finished ends after this time. */
const WATCH_MAX_MS = 15_000
const READ_MS = 10
const SEND_MS = 200
/** Closing a packet socket waits for the kernel's readers, so the report is sent first. */
const CLOSE_DELAY_MS = 50
/** Maximum faults reported for one end; those that can drop packets come first. */
const FAULTS_MAX = 16

export class TraceWatches {
  readonly #host: TraceHost
  readonly #watches = new Map<string, Watch>()
  readonly #portWatches = new Map<string, PortWatch>()
  readonly #shares = new Shares(WATCHES_MAX)
  readonly #portShares = new Shares(WATCHES_MAX)

  constructor(host: TraceHost) {
    this.#host = host
  }

  /** Idempotent. Errors: trace_busy (unavailable). */
  watch(task: TraceTask, share = ADMINISTRATORS): void {
    if (this.#watches.has(task.token)) return
    requireRoom(this.#shares, share)
    const watch = new Watch(this.#host, task, () => {
      this.#watches.delete(task.token)
      release()
    })
    const release = this.#shares.take(share)
    this.#watches.set(task.token, watch)
  }

  /** The ends that are on this node; none if the watch has ended. */
  async finish(token: string): Promise<TraceEnd[]> {
    return this.#watches.get(token)?.finish() ?? []
  }

  /** Idempotent. Errors: trace_busy (unavailable), and those of `PortWatch`. */
  watchPort(task: PortTask, share = ADMINISTRATORS): void {
    if (this.#portWatches.has(task.token)) return
    requireRoom(this.#portShares, share)
    const watch = new PortWatch(this.#host, task)
    this.#portWatches.set(task.token, watch)
    const release = this.#portShares.take(share)
    void watch.readUntilFinished(WATCH_MAX_MS).finally(() => {
      this.#portWatches.delete(task.token)
      release()
    })
  }

  /** Empty if the watch has ended. */
  finishPort(token: string): PortReport[] {
    const watch = this.#portWatches.get(token)
    return watch ? [watch.finish()] : []
  }
}

function requireRoom(shares: Shares, share: string): void {
  if (!shares.admits(share)) throw new OvlError("trace_busy", `${shares.total} traces are running there`)
}

interface WatchedEnd {
  end: LocalEnd
  faults: TraceFault[]
  /** The count of the target of a datagram before the first one; null for any other end. */
  delivered: number | null
}

class Watch {
  readonly #host: TraceHost
  readonly #task: TraceTask
  readonly #ends: WatchedEnd[]
  readonly #points: ObservationPoints
  readonly #rules: Map<LocalEnd, RuleWatch>
  readonly #sender: Sender | null
  /** The sender's count before the first packet. */
  readonly #delivered: number | null
  #closeAt: number
  #report: Promise<TraceEnd[]> | null = null

  constructor(host: TraceHost, task: TraceTask, onClosed: () => void) {
    this.#host = host
    this.#task = task
    const ends = localEnds(host, task)
    // Collect faults before the first packet is sent, since the daemon may repair them at any moment.
    this.#ends = ends.map((end) => ({
      end,
      faults: [...driftFaults(host, end), ...hostFaults(host, end)],
      delivered: this.#countAtTarget(end),
    }))
    this.#sender = senderOf(host, task, ends)
    this.#delivered = this.#countDelivered()
    this.#points = new ObservationPoints(host.kernel.sockets, task, ends)
    this.#rules = new Map(task.withRules ? ends.map((end) => [end, new RuleWatch(host.kernel.diagnostics, end)]) : [])
    this.#closeAt = host.clock.monotonic() + WATCH_MAX_MS
    void this.#readUntilClosed().finally(onClosed)
  }

  finish(): Promise<TraceEnd[]> {
    this.#closeAt = Number.POSITIVE_INFINITY
    this.#report ??= this.#sendAndReport()
    return this.#report.finally(() => {
      this.#closeAt = this.#host.clock.monotonic() + CLOSE_DELAY_MS
    })
  }

  async #sendAndReport(): Promise<TraceEnd[]> {
    await this.#send()
    this.#points.read()
    return this.#ends.map((watched) => {
      const { end, faults } = watched
      const onward = onwardOf(this.#host.kernel, end, this.#points.frames(end))
      return {
        role: end.role,
        watched: this.#points.watched(end),
        sightings: this.#reported(watched, onward),
        places: placeDetails(end),
        onward,
        translated: this.#points.translated,
        path: end.pair?.path,
        faults: [...faults, ...(this.#rules.get(end)?.faults() ?? [])]
          .sort((a, b) => Number(a.stops === "none") - Number(b.stops === "none"))
          .slice(0, FAULTS_MAX),
      }
    })
  }

  /** A datagram may have no answer. It has not passed the target's firewall if the target has received nothing. */
  #reported({ end, delivered }: WatchedEnd, onward: TraceOnward | null): TraceSighting[] {
    if (onward?.refusal) return this.#points.sightings(end)
    const isUnanswered = onward?.mac === null && !onward.packet.isForwarded
    const isDropped = isUnanswered && delivered !== null && delivered === this.#countAtTarget(end)
    return this.#accepted(end).filter(({ place, inbound }) => !(isDropped && place === "interface" && inbound))
  }

  #countAtTarget({ role, netns, task }: LocalEnd): number | null {
    if (role !== "target" || netns === null || task.ports?.protocol !== "udp") return null
    return this.#host.kernel.diagnostics.deliveredPackets(netns, familyOf((task.leg?.packet ?? task).to))
  }

  /** Frames are read before the workload's firewall. An answer has not passed it if the sender has received nothing. */
  #accepted(end: LocalEnd): TraceSighting[] {
    const sightings = this.#points.sightings(end)
    if (end.netns !== this.#sender?.netns || isBehindRelay(end.endpoint) || !isAnswered(sightings)) return sightings
    const isDropped = this.#delivered !== null && this.#delivered === this.#countDelivered()
    return sightings.filter((each) => !(isDropped && isAnswered([each])))
  }

  #countDelivered(): number | null {
    return this.#sender && this.#host.kernel.diagnostics.deliveredPackets(this.#sender.netns, familyOf(this.#sender.to))
  }

  /** Repeats the packets until the largest is answered. For a leg, it takes the whole time. */
  async #send(): Promise<void> {
    const [{ clock, kernel }, task, sender] = [this.#host, this.#task, this.#sender]
    if (sender === null) return
    const until = clock.monotonic() + task.waitMs
    for (let sendAt = 0; clock.monotonic() < until; await sleep(clock, READ_MS)) {
      if (clock.monotonic() >= sendAt) {
        sendMarks(kernel.sockets, sender, task)
        sendAt = clock.monotonic() + SEND_MS
      }
      this.#points.read()
      if (!task.leg && isAnswered(this.#accepted(this.#ends[0]!.end), task.sizes.at(-1))) return
    }
  }

  async #readUntilClosed(): Promise<void> {
    const { clock } = this.#host
    try {
      for (; clock.monotonic() < this.#closeAt; await sleep(clock, READ_MS)) this.#points.read()
    } finally {
      this.#points.close()
      for (const rules of this.#rules.values()) rules.close()
    }
  }
}

/** `source`: the address to bind to. */
type Sender = Omit<TraceLeg["origin"], "id"> & { netns: string; source: string | null }

/** Null unless the packets are sent from this node. The source is the first of its ends. */
function senderOf({ catalog, nodeId }: TraceHost, task: TraceTask, [end]: readonly LocalEnd[]): Sender | null {
  if (task.leg) {
    const origin = catalog.endpoints.get(task.leg.origin.id)
    const netns = origin?.nodeId === nodeId ? managedNamespace(origin) : null
    return netns === null ? null : { ...task.leg.origin, netns, source: relaySource(origin!, task.leg.origin.to) }
  }
  if (end?.role !== "source" || end.netns === null || end.route === null) return null
  const [source, port] = [relaySource(end.endpoint, task.to), task.ports?.called ?? null]
  return { netns: end.netns, from: end.route.source ?? task.from, to: task.to, port, source }
}

/**
 * Sends each packet of the task once. A refused packet, and each larger one, is not seen at the interface; routes, MTU or
 * rules say why.
 */
function sendMarks(sockets: PacketSockets, { netns, from, to, port, source }: Sender, task: TraceTask): void {
  const [token, family] = [Buffer.from(task.token, "hex"), familyOf(to)]
  if (port !== null) {
    const protocol = task.ports?.protocol ?? "tcp"
    const encode = protocol === "udp" ? encodeDatagramMark : encodeSynMark
    return sockets.sendIp(netns, to, PROTOCOL[protocol], [encode({ token, from, to, port })], source)
  }
  const echoes = task.sizes.map((size) => encodeEchoMark(family, token, size))
  sockets.sendIp(netns, to, family === 4 ? PROTOCOL.icmp : PROTOCOL.icmp6, echoes, source)
}
