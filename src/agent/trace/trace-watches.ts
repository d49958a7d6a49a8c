/** This node's part of traces: watches the packets, and sends them if the source is here. */
import { sleep } from "../../base/clock.ts"
import { OvlError } from "../../base/errors.ts"
import { ADMINISTRATORS, Shares } from "../../base/shares.ts"
import type { DeliveryWatch, PacketSockets } from "../../kernel/kernel.ts"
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
import { isBehindNamespace, managedNamespace } from "../../model/endpoints/endpoint-kind.ts"
import { encodeDatagramMark, encodeEchoMark, encodeSynMark } from "../../packets/trace-mark.ts"
import { watchAnswers, watchDatagram } from "./delivery.ts"
import { driftFaults } from "./drift-faults.ts"
import { onwardOf } from "./forwarding.ts"
import { hostFaults } from "./host-faults.ts"
import { type LocalEnd, localEnds, placeDetails, type TraceHost } from "./local-end.ts"
import { ObservationPoints } from "./observation-points.ts"
import { PortWatch } from "./port-watch.ts"
import { RuleWatch } from "./rule-watch.ts"
import { isAnswered } from "./steps.ts"
import { PROTOCOL } from "../../packets/fields.ts"
import { namespaceSource } from "../../model/wireguard/client-namespace.ts"

const WATCHES_MAX = 16
/** A watch that is not finished ends after this time. */
const WATCH_MAX_MS = 15_000
const READ_MS = 10
const SEND_MS = 200
/** The delay between the report and closing the packet sockets. Closing one waits for the kernel's readers. */
const CLOSE_DELAY_MS = 50
/** Maximum faults reported for one end; those that can drop packets come first. */
const FAULTS_MAX = 16

export class TraceWatches {
  readonly #watches = new Map<string, Watch>()
  readonly #portWatches = new Map<string, PortWatch>()
  readonly #shares = new Shares(WATCHES_MAX)
  readonly #portShares = new Shares(WATCHES_MAX)

  constructor(private readonly host: TraceHost) {}

  /** Starts to watch for the task's packets. A repeated call does nothing. Errors: trace_busy (unavailable). */
  watch(task: TraceTask, share = ADMINISTRATORS): void {
    if (this.#watches.has(task.token)) return
    requireRoom(this.#shares, share)
    const watch = new Watch(this.host, task, () => {
      this.#watches.delete(task.token)
      release()
    })
    const release = this.#shares.take(share)
    this.#watches.set(task.token, watch)
  }

  /**
   * Sends the packets if the source is here, and reports on the trace's ends on this node. Empty if the watch has
   * ended.
   */
  async finish(token: string): Promise<TraceEnd[]> {
    return this.#watches.get(token)?.finish() ?? []
  }

  /**
   * Starts to watch a service's published port. A repeated call does nothing. Errors: trace_busy (unavailable),
   * service_not_found.
   */
  watchPort(task: PortTask, share = ADMINISTRATORS): void {
    if (this.#portWatches.has(task.token)) return
    requireRoom(this.#portShares, share)
    const watch = new PortWatch(this.host, task)
    this.#portWatches.set(task.token, watch)
    const release = this.#portShares.take(share)
    void watch.readUntilFinished(WATCH_MAX_MS).finally(() => {
      this.#portWatches.delete(task.token)
      release()
    })
  }

  /**
   * Ends the watch of a published port and returns its report. Returns an empty list if the watch has already ended.
   */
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
}

class Watch {
  readonly #ends: WatchedEnd[]
  readonly #points: ObservationPoints
  readonly #rules: Map<LocalEnd, RuleWatch>
  readonly #sender: Sender | null
  readonly #datagrams: Map<LocalEnd, DeliveryWatch | null>
  readonly #answers: DeliveryWatch | null
  #closeAt: number
  #report: Promise<TraceEnd[]> | null = null

  constructor(
    private readonly host: TraceHost,
    private readonly task: TraceTask,
    onClosed: () => void,
  ) {
    const ends = localEnds(host, task)
    // Collect faults before the first packet is sent, since the daemon may repair them at any moment.
    this.#ends = ends.map((end) => ({
      end,
      faults: [...driftFaults(host, end), ...hostFaults(host, end)],
    }))
    this.#sender = senderOf(host, task, ends)
    this.#points = new ObservationPoints(host.kernel.sockets, task, ends)
    this.#rules = new Map(task.withRules ? ends.map((end) => [end, new RuleWatch(host.kernel.diagnostics, end)]) : [])
    this.#datagrams = new Map(ends.map((end) => [end, watchDatagram(host.kernel.diagnostics, end)]))
    this.#answers = this.#sender && watchAnswers(host.kernel.diagnostics, this.#sender, task)
    this.#closeAt = host.clock.monotonic() + WATCH_MAX_MS
    void this.#readUntilClosed().finally(onClosed)
  }

  finish(): Promise<TraceEnd[]> {
    this.#closeAt = Number.POSITIVE_INFINITY
    this.#report ??= this.#sendAndReport()
    return this.#report.finally(() => {
      this.#closeAt = this.host.clock.monotonic() + CLOSE_DELAY_MS
    })
  }

  async #sendAndReport(): Promise<TraceEnd[]> {
    // The packets are repeated until they are answered, so they pass a lossy path too.
    const pair = this.task.withRules ? null : this.#ends.find(({ end }) => end.role === "source")?.end.pair
    const [loss] = await Promise.all([pair?.measureLoss(), this.#send()])
    this.#points.read()
    return this.#ends.map(({ end, faults }) => {
      const onward = onwardOf(this.host.kernel, end, this.#points.frames(end))
      return {
        role: end.role,
        watched: this.#points.watched(end),
        sightings: this.#reported(end, onward),
        places: placeDetails(end),
        onward,
        translated: this.#points.translated,
        path: end.pair && { ...end.pair.path, loss },
        faults: [...faults, ...(this.#rules.get(end)?.faults() ?? [])]
          .sort((a, b) => Number(a.stops === "none") - Number(b.stops === "none"))
          .slice(0, FAULTS_MAX),
      }
    })
  }

  /** Returns the sightings to report for an end, without the arrival of a datagram that its firewall has dropped. */
  #reported(end: LocalEnd, onward: TraceOnward | null): TraceSighting[] {
    if (onward?.refusal) return this.#points.sightings(end)
    const isUnanswered = onward?.mac === null && !onward.packet.isForwarded
    const isDropped = isUnanswered && this.#datagrams.get(end)?.isDelivered() === false
    return this.#accepted(end).filter(({ place, inbound }) => !(isDropped && place === "interface" && inbound))
  }

  /** Returns the end's sightings, without answers that the sender's firewall has dropped. */
  #accepted(end: LocalEnd): TraceSighting[] {
    const sightings = this.#points.sightings(end)
    if (end.netns !== this.#sender?.netns || isBehindNamespace(end.endpoint) || !isAnswered(sightings)) return sightings
    const isDropped = this.#answers?.isDelivered() === false
    return sightings.filter((each) => !(isDropped && isAnswered([each])))
  }

  /** Repeats the packets until the largest is answered. For a leg of a routed path, it sends for all of `waitMs`. */
  async #send(): Promise<void> {
    const { clock, kernel } = this.host
    const task = this.task
    const sender = this.#sender
    if (sender === null) return
    const protocol = sender.port === null ? "icmp" : (task.ports?.protocol ?? "tcp")
    const { workload, to, port } = sender
    this.host.ownProbes?.announce({ workload, to, protocol, port, time: clock.now(), durationMs: task.waitMs })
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
    const { clock } = this.host
    try {
      for (; clock.monotonic() < this.#closeAt; await sleep(clock, READ_MS)) this.#points.read()
    } finally {
      this.#points.close()
      for (const rules of this.#rules.values()) rules.close()
      for (const socket of [this.#answers, ...this.#datagrams.values()]) socket?.close()
    }
  }
}

/** The namespace and addresses with which the trace's packets are sent. `source` is the address to bind to. */
type Sender = Omit<TraceLeg["origin"], "id"> & { workload: string; netns: string; source: string | null }

/** Returns the sender, or null unless the packets are sent from this node. A local source must be first in the list. */
function senderOf({ clusterState, nodeId }: TraceHost, task: TraceTask, [end]: readonly LocalEnd[]): Sender | null {
  if (task.leg) {
    const origin = clusterState.endpoints.get(task.leg.origin.id)
    const netns = origin?.nodeId === nodeId ? managedNamespace(origin) : null
    return netns === null
      ? null
      : { ...task.leg.origin, workload: origin!.workload, netns, source: namespaceSource(origin!, task.leg.origin.to) }
  }
  if (end?.role !== "source" || end.netns === null || end.route === null) return null
  const source = namespaceSource(end.endpoint, task.to)
  const port = task.ports?.called ?? null
  return {
    workload: end.endpoint.workload,
    netns: end.netns,
    from: end.route.source ?? task.from,
    to: task.to,
    port,
    source,
  }
}

/**
 * Sends each packet of the task once. If the kernel refuses a packet, neither it nor any larger packet is seen at the
 * interface; the checks of routes, MTU and rules then say why.
 */
function sendMarks(sockets: PacketSockets, { netns, from, to, port, source }: Sender, task: TraceTask): void {
  const token = Buffer.from(task.token, "hex")
  const family = familyOf(to)
  if (port !== null) {
    const protocol = task.ports?.protocol ?? "tcp"
    const encode = protocol === "udp" ? encodeDatagramMark : encodeSynMark
    return sockets.sendIp(netns, to, PROTOCOL[protocol], [encode({ token, from, to, port })], source)
  }
  const echoes = task.sizes.map((size) => encodeEchoMark(family, token, size))
  sockets.sendIp(netns, to, family === 4 ? PROTOCOL.icmp : PROTOCOL.icmp6, echoes, source)
}
