/**
 * Manages the root qdisc of an interface: `tbf` limits what the interface sends, and `netem` delays and drops frames.
 */
import { NLM_F_CREATE, NLM_F_REPLACE } from "./constants.ts"
import { putHeader as putTcHeader, RTM_NEWQDISC, TCA_KIND, TCA_OPTIONS, TCMSG_BYTES } from "./ingress.ts"
import { attributesAfter, type MessageWriter, type ReceivedMessage } from "./message.ts"
import type { QuerySocket, RequestTarget } from "./request.ts"
import { nullOnErrno } from "../linux/errno.ts"

// These constants are from include/uapi/linux/rtnetlink.h and pkt_sched.h.
const RTM_DELQDISC = 37
const RTM_GETQDISC = 38
const TC_H_ROOT = 0xffffffff
const TCA_STATS = 3
/** The offset of `drops` in `struct tc_stats`, after the bytes and the packets. */
const DROPS_OFFSET = 12
/** The offset of `qlen` in `struct tc_stats`. */
const QUEUED_OFFSET = 28
const TCA_TBF_PARMS = 1
const TCA_TBF_RATE64 = 4
const TCA_TBF_BURST = 6
/** Makes the kernel compute packet times itself, without a rate table. */
const TC_LINKLAYER_ETHERNET = 1
/** The offset of the rate in `struct tc_tbf_qopt`, after cell_log, linklayer, overhead, cell_align and mpu. */
const RATE_OFFSET = 8
const KIND = "tbf"
const U32_MAX = 0xffffffff
/** A tick is 64 ns (PSCHED_SHIFT in include/net/pkt_sched.h). */
const TICKS_PER_MS = 15_625

export interface TokenBucketSpec {
  /** Interface index. */
  index: number
  /** The rate in bytes per second. */
  rateBytes: number
  /** The largest burst. Longer packets are segmented or dropped. */
  burstBytes: number
  /** The maximum length of the queue in bytes. */
  limitBytes: number
}

export interface TokenBucket {
  index: number
  rateBytes: number
}

function putHeader(writer: MessageWriter, index: number): void {
  putTcHeader(writer, index, { parent: TC_H_ROOT })
}

/** Writes a `struct tc_ratespec`. */
function putRate(writer: MessageWriter, rateBytes: number): void {
  writer.u8(0)
  writer.u8(rateBytes === 0 ? 0 : TC_LINKLAYER_ETHERNET)
  writer.u16(0)
  writer.u32(0)
  writer.u32(rateBytes)
}

/** Replaces the root qdisc by a token bucket filter. Fails with ENOENT if the kernel has no tbf. */
export function replace(target: RequestTarget, spec: TokenBucketSpec): void {
  const writer = target.begin(RTM_NEWQDISC, NLM_F_CREATE | NLM_F_REPLACE)
  putHeader(writer, spec.index)
  writer.attributeString(TCA_KIND, KIND)
  const options = writer.nest(TCA_OPTIONS)
  const parameters = writer.nest(TCA_TBF_PARMS, 0)
  putRate(writer, Math.min(spec.rateBytes, U32_MAX))
  // The second rate is the peak rate, which is not used.
  putRate(writer, 0)
  writer.u32(Math.min(spec.limitBytes, U32_MAX))
  writer.u32(0)
  writer.u32(0)
  writer.endNest(parameters)
  if (spec.rateBytes > U32_MAX)
    writer.attributeBytes(TCA_TBF_RATE64, new Uint8Array(BigUint64Array.of(BigInt(spec.rateBytes)).buffer))
  writer.attributeU32(TCA_TBF_BURST, Math.min(spec.burstBytes, U32_MAX))
  writer.endNest(options)
  target.end()
}

export interface NetemSpec {
  index: number
  delayMs: number
  /** The delay varies uniformly by up to this time. */
  jitterMs: number
  lossPercent: number
  /** The maximum length of the queue in frames. */
  limitFrames: number
}

/** Replaces the root qdisc by netem. Fails with ENOENT if the kernel has no netem. */
export function replaceNetem(target: RequestTarget, spec: NetemSpec): void {
  const writer = target.begin(RTM_NEWQDISC, NLM_F_CREATE | NLM_F_REPLACE)
  putHeader(writer, spec.index)
  writer.attributeString(TCA_KIND, "netem")
  const latency = spec.delayMs * TICKS_PER_MS
  const jitter = spec.jitterMs * TICKS_PER_MS
  // The fields of `struct tc_netem_qopt` are latency, limit, loss, gap, duplicate and jitter.
  const options = Uint32Array.of(latency, spec.limitFrames, (spec.lossPercent / 100) * U32_MAX, 0, 0, jitter)
  writer.attributeBytes(TCA_OPTIONS, new Uint8Array(options.buffer))
  target.end()
}

/** Deletes the root qdisc; succeeds if only the kernel's default is there. */
export function del(target: RequestTarget, index: number): void {
  putHeader(target.begin(RTM_DELQDISC, 0), index)
  nullOnErrno(["ENOENT"], () => target.end())
}

/** The token bucket filters at the roots of all interfaces; empty on a kernel without traffic control. */
export function list(socket: QuerySocket): TokenBucket[] {
  const build = (writer: MessageWriter) => putHeader(writer, 0)
  return nullOnErrno(["EOPNOTSUPP"], () => socket.dump(RTM_GETQDISC, RTM_NEWQDISC, build, decode)) ?? []
}

export interface QdiscDrops {
  index: number
  handle: number
  kind: string
  /** The packets that the qdisc has dropped. `ingress` and `clsact` count those that their filters have dropped. */
  drops: number
  /** The packets that wait in the qdisc. */
  queued: number
}

/** The drop counters of all qdiscs; empty on a kernel without traffic control. */
export function listDrops(socket: QuerySocket): QdiscDrops[] {
  const build = (writer: MessageWriter) => putHeader(writer, 0)
  return nullOnErrno(["EOPNOTSUPP"], () => socket.dump(RTM_GETQDISC, RTM_NEWQDISC, build, decodeDrops)) ?? []
}

function decodeDrops(message: ReceivedMessage): QdiscDrops {
  const { view, start } = message
  const index = view.getUint32(start + 4, true)
  const handle = view.getUint32(start + 8, true)
  const qdisc = { index, handle, kind: "", drops: 0, queued: 0 }
  const reader = attributesAfter(message, TCMSG_BYTES)
  while (reader.next()) {
    if (reader.type === TCA_KIND) qdisc.kind = reader.string()
    if (reader.type !== TCA_STATS) continue
    qdisc.drops = view.getUint32(reader.start + DROPS_OFFSET, true)
    qdisc.queued = view.getUint32(reader.start + QUEUED_OFFSET, true)
  }
  return qdisc
}

function decode(message: ReceivedMessage): TokenBucket | null {
  const reader = attributesAfter(message, TCMSG_BYTES)
  const index = message.view.getUint32(message.start + 4, true)
  const isRoot = message.view.getUint32(message.start + 12, true) === TC_H_ROOT
  let kind = ""
  let rateBytes = 0
  while (reader.next()) {
    if (reader.type === TCA_KIND) kind = reader.string()
    // The options of other kinds, such as pfifo_fast, are not attributes.
    else if (reader.type === TCA_OPTIONS && kind === KIND) {
      const parameters = reader.nested().find(TCA_TBF_PARMS)
      if (parameters) rateBytes = message.view.getUint32(parameters.start + RATE_OFFSET, true)
    }
  }
  return isRoot && kind === KIND ? { index, rateBytes } : null
}
