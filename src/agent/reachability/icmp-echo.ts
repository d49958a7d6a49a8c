/** Sends ICMP echo requests from a workload's namespace at an even pace and collects the answers. */
import type { Clock } from "../../base/clock.ts"
import { PING_ANSWER_WAIT_MS, PROBE_BUFFER_BYTES } from "./limits.ts"
import type { Random } from "../../base/random.ts"
import { type IcmpOptions, type IcmpSocket, openIcmp } from "../../linux/net/icmp-socket.ts"
import { type Family, ipBytes } from "../../model/addresses/ip.ts"
import { decodeEcho, ECHO_TOKEN_BYTES, encodeEcho } from "../../model/diagnostics/icmp-echo.ts"
import type { PingReply } from "../../model/diagnostics/ping.ts"

export interface EchoOptions {
  /** The path of the network namespace to send from. */
  namespace: string
  /** The source address. If it is null, the kernel chooses one. */
  from: string | null
  to: string
  /** The interface to send on. If it is null, the namespace's routes choose one. */
  device: string | null
  count: number
  intervalMs: number
  clock: Clock
  random: Random
  /** Ends the ping early. Unanswered requests then count as lost. */
  signal: AbortSignal
  /** Called with each answer or error as it arrives. */
  onReply?: (reply: PingReply) => void
}

export type OpenIcmp = (options: IcmpOptions) => Promise<IcmpSocket>

/**
 * Resolves when all requests are answered, or PING_ANSWER_WAIT_MS after the last one. Throws what `openIcmp` throws.
 */
export async function sendEchoRequests(options: EchoOptions, open: OpenIcmp = openIcmp): Promise<PingReply[]> {
  const { namespace, device, signal } = options
  const series = new EchoSeries(options)
  const from = options.from === null ? null : ipBytes(options.from)
  const onPacket = (packet: Uint8Array) => series.receive(packet)
  const { family } = series
  const socket = await open({ namespace, family, from, device, bufferBytes: PROBE_BUFFER_BYTES, onPacket })
  signal.addEventListener("abort", series.finish)
  series.start(socket)
  if (signal.aborted) series.finish()
  await series.finished
  signal.removeEventListener("abort", series.finish)
  socket.close()
  return series.replies
}

/** The requests of one ping and their answers. */
class EchoSeries {
  readonly replies: PingReply[] = []
  readonly family: Family
  readonly finished: Promise<void>
  /** Ends the series early. */
  readonly finish: () => void
  readonly #to: Uint8Array
  /** Distinguishes replies to this ping from those to other pings. */
  readonly #mark: { family: Family; identifier: number; token: Uint8Array }
  readonly #sentAt: number[] = []
  #missing: number
  #cancelTimer: () => void = () => {}

  constructor(private readonly deps: EchoOptions) {
    this.#missing = deps.count
    this.#to = ipBytes(deps.to)
    this.family = this.#to.length === 4 ? 4 : 6
    const drawn = deps.random.bytes(2)
    const identifier = (drawn[0]! << 8) | drawn[1]!
    this.#mark = { family: this.family, identifier, token: deps.random.bytes(ECHO_TOKEN_BYTES) }
    const { promise, resolve } = Promise.withResolvers<void>()
    this.finished = promise
    this.finish = () => {
      this.#cancelTimer()
      resolve()
    }
  }

  /** Sends the first request, and the others at the interval. */
  start(socket: IcmpSocket): void {
    const { clock, count, intervalMs } = this.deps
    const sequence = this.replies.length + 1
    const reply: PingReply = { seq: sequence, ms: null, why: null }
    this.replies.push(reply)
    const packet = encodeEcho({ ...this.#mark, sequence })
    this.#sentAt.push(clock.monotonic())
    const refused = socket.send(this.#to, packet)
    if (refused !== null) this.#settle(reply, null, refused)
    if (this.#missing === 0) return
    this.#cancelTimer =
      sequence < count
        ? clock.after(intervalMs, () => this.start(socket))
        : clock.after(PING_ANSWER_WAIT_MS, this.finish)
  }

  receive(packet: Uint8Array): void {
    const now = this.deps.clock.monotonic()
    const answer = decodeEcho(packet, this.#mark)
    const reply = answer && this.replies[answer.sequence - 1]
    // Only the first answer or error for a request counts.
    if (!reply || reply.ms !== null || reply.why !== null) return
    const ms = Math.round((now - this.#sentAt[answer.sequence - 1]!) * 1_000) / 1_000
    this.#settle(reply, answer.why === null ? ms : null, answer.why)
  }

  #settle(reply: PingReply, ms: number | null, why: string | null): void {
    reply.ms = ms
    reply.why = why
    this.deps.onReply?.({ ...reply })
    if (--this.#missing === 0) this.finish()
  }
}
