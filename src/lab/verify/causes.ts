/** Asks the trace of the sender's node why a packet of a check was lost. */
import { waitAtMost } from "../../base/clock.ts"
import { systemClock } from "../../linux/runtime/system-clock.ts"
import { asOvlError, OvlError } from "../../base/errors.ts"
import { hopText, remedyOf } from "../../model/diagnostics/broken-hop.ts"
import type { TraceHop, TraceProtocol, TraceRequest } from "../../model/diagnostics/trace.ts"
import { commandIn, tenantOf } from "../../model/tenants/tenant.ts"
import { TRACE_TIMEOUT_MS, TRACES_AT_ONCE_MAX, TRACES_WAITING_MAX } from "../limits.ts"
import { requireAwakeDaemon } from "../host/daemon.ts"
import type { LabPaths } from "../paths.ts"
import { ownName } from "../tenants.ts"
import type { LabWorkload } from "../topology.ts"
import type { Client } from "../../client/client.ts"
import { ECHO_PORT } from "./test-listeners.ts"

interface Sender {
  wanted: LabWorkload
  host: { name: string; client: Client }
}

export interface LostPacket {
  from: Sender
  /** The destination address, or `dns:NAME`. */
  to: string
  /** The destination port. If it is left out, the packet is the request of `askByUdp`; if it is null, a ping. */
  port?: { protocol: TraceProtocol; number: number } | null
  /** The packet's size, if the packet may have been too large. */
  bytes?: number | null
}

export interface Cause {
  /** The broken hop and its remedy, or else the command that traces the packet. */
  text: string
  hop: TraceHop | null
}

export class Tracer {
  readonly #paths: LabPaths
  /** The promise of the last queued trace in each queue. The queues run in parallel, one trace at a time each. */
  readonly #queues: Promise<unknown>[] = Array.from({ length: TRACES_AT_ONCE_MAX }, () => Promise.resolve())
  #waiting = 0

  constructor(paths: LabPaths) {
    this.#paths = paths
  }

  /** Traces a lost packet and returns the cause. Call it while the check's listener is open. It never rejects. */
  async causeOf(packet: LostPacket): Promise<Cause> {
    const request = requestOf(packet)
    const command = `\`${this.#commandOf(packet.from, request)}\``
    if (this.#waiting >= TRACES_WAITING_MAX) return { text: `${command} shows the cause`, hop: null }
    this.#waiting++
    const traced = this.#queues.shift()!.then(() => this.#lastHop(packet.from, request))
    this.#queues.push(traced.catch(() => {}))
    try {
      const hop = await traced
      if (hop.ok) return { text: `${command} finds no broken hop: ${hop.detail}`, hop: null }
      return { text: `${hopText(hop)}${hop.hint ? ` (${remedyOf(hop)})` : ""}`, hop }
    } catch (error) {
      return { text: `${command} fails: ${asOvlError(error).message}`, hop: null }
    } finally {
      this.#waiting--
    }
  }

  /** Traces the packet and returns the broken hop, or else the last hop. */
  async #lastHop(from: Sender, request: TraceRequest): Promise<TraceHop> {
    const hop = await this.#trace(from, request)
    if (!hop.ok || hop.direction === "back" || request.protocol !== "udp") return hop
    // The traced datagram has arrived, but the target sent no answer. A ping shows whether an answer could get back.
    const pingHop = await this.#trace(from, { from: request.from, to: request.to })
    return !pingHop.ok && pingHop.direction === "back" ? pingHop : hop
  }

  async #trace({ host, wanted }: Sender, request: TraceRequest): Promise<TraceHop> {
    requireAwakeDaemon(this.#paths, host.name)
    const view = await waitAtMost(systemClock, TRACE_TIMEOUT_MS, host.client.of(tenantOf(wanted)).trace(request))
    if (!view) throw new OvlError("probe_failed", "the trace has timed out")
    return view.hops.find(({ ok }) => !ok) ?? view.hops.at(-1)!
  }

  #commandOf({ host, wanted }: Sender, { from, to, port, protocol = "tcp", size }: TraceRequest): string {
    const option = size ? ` --size ${size}` : port ? ` --port ${port}/${protocol}` : ""
    return `ovl lab exec --name ${this.#paths.lab} ${host.name} -- ${commandIn(wanted.tenant, `trace ${from} ${to}${option}`)}`
  }
}

function requestOf({ from, to, port = { protocol: "udp", number: ECHO_PORT }, bytes }: LostPacket): TraceRequest {
  const ends = { from: ownName(from.wanted), to }
  if (bytes) return { ...ends, size: bytes }
  return port ? { ...ends, port: port.number, protocol: port.protocol } : ends
}
