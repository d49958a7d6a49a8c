/** Collects one node's answers in one round of probes, and turns them into a `ProbeView`. */
import { dropOldest } from "../../base/drop-oldest.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import type { ProbeDirection, ProbeView } from "../../model/diagnostics/probe.ts"
import { PROBE_SMALL_BYTES, type Probe, probeNodeTag } from "../../model/diagnostics/probe-packet.ts"
import type { Clock } from "../../base/clock.ts"
import { VXLAN_PORT } from "../../base/limits.ts"
import { isShortage } from "../../linux/errno.ts"
import { SECURE_VXLAN_PORT } from "../../model/tunnel/addresses.ts"

const SMALL = PROBE_SMALL_BYTES

/**
 * The ways that frames take to another node: `plain` VXLAN on the underlay, the VXLAN of unencrypted networks in the
 * `tunnel`, and that of `secure` networks, which has its own port in the tunnel.
 */
export type ProbeWay = "plain" | "tunnel" | "secure"

export function portOf(way: ProbeWay): number {
  return way === "secure" ? SECURE_VXLAN_PORT : VXLAN_PORT
}

export class ProbeAttempt {
  /** Set if a request had to be repeated although another one was answered. A late peer answers all or none. */
  hasGap = false
  /** Whether the full-size request is sent as a batch. */
  isBatch = false
  /**
   * Whether the small request was answered. `fullThere` says the same of the full-size request, and `fullBack` of the
   * small request for a full-size answer.
   */
  small = false
  fullThere = false
  fullBack = false
  /** The number of times that the requests were sent again after the small request was answered. */
  triesSinceAnswer = 0
  /** Why this host could not send. */
  refused: string | null = null
  /** Set if a shortage of this host has kept a request from being sent. A missing answer then proves nothing. */
  isInconclusive = false
  /** The sizes of the workloads' frames that have arrived from the other node while answers were missing. */
  frames: ReceivedSizes = { small: false, full: false }
  /** The other node's report of what it received. */
  report: ReceivedSizes | null = null
  /** Time of the last request, on the monotonic clock. */
  sentAt = 0
  /** The time from the first request to the first answer. A lost request only makes it too long. */
  delayMs: number | null = null
  #firstSentAt: number | null = null
  #ms: number | null = null
  #clockAheadMs: number | null = null
  #wake: () => void = () => {}

  constructor(
    readonly node: NodeRecord,
    readonly round: string,
    /** Payload size of a full frame. */
    readonly full: number,
    readonly way: ProbeWay = "plain",
  ) {}

  get key(): string {
    return attemptKey(this.round, probeNodeTag(this.node.id))
  }

  get complete(): boolean {
    return this.small && this.fullThere && this.fullBack
  }

  /** Registers `wake`, which is called when all three requests are answered. */
  onComplete(wake: () => void): void {
    this.#wake = wake
  }

  /** Records the result of sending the requests: null, or why this host could not send. */
  sent(refusal: string | null, monotonic: number): void {
    this.sentAt = monotonic
    this.#firstSentAt ??= monotonic
    this.refused = refusal
    this.isInconclusive ||= isShortage(refusal)
  }

  /** Records an answer to a probe. `monotonic` and `now` are its arrival time on the monotonic and the wall clock. */
  take({ size, other, time }: Probe, monotonic: number, now: number): void {
    this.delayMs ??= monotonic - (this.#firstSentAt ?? monotonic)
    // A measurement of loss may ask for equal sizes that are not small.
    if (size === other) {
      this.small = true
      this.#measure(monotonic - this.sentAt, time, now)
    }
    if (size === SMALL && other === this.full) this.fullThere = true
    if (size === this.full && other === SMALL) this.fullBack = true
    if (this.complete) this.#wake()
  }

  #measure(ms: number, peerTime: number, now: number): void {
    if (this.#ms !== null) return
    this.#ms = Math.round(ms * 1_000) / 1_000
    this.#clockAheadMs = Math.round(peerTime + ms / 2 - now)
  }

  /**
   * Returns the attempt's result. `received` is what this node received from the other node. `largest` is the largest
   * payload that passes, if it was searched for. If `canReceive` is false, this node cannot receive probes, so a
   * missing answer proves nothing.
   */
  view(received: ReceivedSizes, largest: number | null, canReceive: boolean): ProbeView {
    const { node, small, fullThere, fullBack, report } = this
    // Any answer, of whatever size, proves that both directions are open.
    const open = small || fullThere || fullBack
    const silence = report === null || !canReceive ? null : false
    const there = {
      small: open || (report?.small ?? null),
      full: open ? fullThere || report?.full === true : (report?.full ?? null),
    }
    const hasFull = fullBack || received.full || this.frames.full
    const back = {
      small: open || received.small || hasFull || this.frames.small || silence,
      full: hasFull || (open ? false : silence),
    }
    // Small frames of workloads say nothing about a size, so full-size probes count only where small probes pass.
    const isOverruled = !open && there.small === true && back.small === true
    const judged = ({ small, full }: ProbeDirection) => ({
      small: small || (this.isInconclusive ? null : small),
      full: full || (this.isInconclusive || isOverruled ? null : full),
    })
    return {
      node: node.name,
      address: node.address,
      there: judged(there),
      back: judged(back),
      ms: this.#ms,
      mtu: this.full,
      largest,
      clockAheadMs: this.#clockAheadMs,
      refused: small && fullThere ? null : this.refused,
    }
  }
}

export function attemptKey(round: string, nodeTag: string): string {
  return `${round}/${nodeTag}`
}

/** Limits and records the probes that this node answers. */

/** The most answers to probes in a second. It is also the size of a burst after a quiet time. */
export const PROBE_ANSWERS_PER_SECOND_MAX = 500

/** Limits the rate of answers to probes with a token bucket. */
export class AnswerRateLimit {
  #tokens = PROBE_ANSWERS_PER_SECOND_MAX
  #at: number

  constructor(private readonly clock: Clock) {
    this.#at = clock.monotonic()
  }

  /** True if one more answer may be sent now. */
  take(): boolean {
    const now = this.clock.monotonic()
    const grown = ((now - this.#at) / 1_000) * PROBE_ANSWERS_PER_SECOND_MAX
    this.#tokens = Math.min(PROBE_ANSWERS_PER_SECOND_MAX, this.#tokens + grown)
    this.#at = now
    if (this.#tokens < 1) return false
    this.#tokens--
    return true
  }
}

export interface ReceivedSizes {
  small: boolean
  full: boolean
}

/** Sizes of probes received, by round and sender; the oldest entry is dropped first. */
export class ReceivedProbes {
  readonly #sizes = new Map<string, ReceivedSizes>()

  constructor(private readonly max: number) {}

  record(round: string, from: string, what: Partial<ReceivedSizes>): void {
    const key = `${round}/${from}`
    const before = this.get(round, from)
    this.#sizes.delete(key)
    this.#sizes.set(key, { small: before.small || what.small === true, full: before.full || what.full === true })
    dropOldest(this.#sizes, this.max)
  }

  get(round: string, from: string): ReceivedSizes {
    return this.#sizes.get(`${round}/${from}`) ?? { small: false, full: false }
  }
}
