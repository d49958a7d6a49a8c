/**
 * Writes and reads pcapng (draft-ietf-opsawg-pcapng), little-endian, with Ethernet frames and times in nanoseconds.
 * Each function returns whole blocks, so that a file that ends after any of them is valid.
 */

import { viewOf } from "../fields.ts"

const SECTION = 0x0a0d0d0a
const INTERFACE = 1
const STATISTICS = 5
const PACKET = 6
const BYTE_ORDER_MAGIC = 0x1a2b3c4d
const LINKTYPE_ETHERNET = 1
const OPTION_COMMENT = 1
const SECTION_APPLICATION = 4
const INTERFACE_NAME = 2
const INTERFACE_DESCRIPTION = 3
const INTERFACE_TIME_RESOLUTION = 9
const STATISTICS_RECEIVED = 4
const STATISTICS_DROPPED = 5
/**
 * The size of a packet block without the frame: type, length, interface, time (8 bytes), captured and original length,
 * and the length again.
 */
const PACKET_OVERHEAD_BYTES = 32
const BLOCK_MAX_BYTES = 16_777_216

export interface CapturedFrame {
  /** Index of the interface description. */
  interface: number
  /** Nanoseconds since the epoch. */
  time: bigint
  /** The frame's length in bytes on the wire. `bytes` may be shorter. */
  length: number
  bytes: Uint8Array
}

export type Block =
  | { kind: "section"; comment: string | null }
  | { kind: "interface"; name: string; description: string | null }
  | ({ kind: "frame" } & CapturedFrame)
  | { kind: "statistics"; interface: number; time: bigint; received: number; dropped: number }
  | { kind: "unknown" }

type Options = [code: number, value: string | Uint8Array][]

export function sectionBlock(application: string, comments: readonly string[]): Uint8Array {
  const body = new Uint8Array(16)
  const view = new DataView(body.buffer)
  view.setUint32(0, BYTE_ORDER_MAGIC, true)
  view.setUint16(4, 1, true)
  view.setBigInt64(8, -1n, true)
  const options: Options = [[SECTION_APPLICATION, application]]
  if (comments.length > 0) options.unshift([OPTION_COMMENT, comments.join("\n")])
  return block(SECTION, body, options)
}

export function interfaceBlock(name: string, description: string | null, snaplen: number): Uint8Array {
  const body = new Uint8Array(8)
  const view = new DataView(body.buffer)
  view.setUint16(0, LINKTYPE_ETHERNET, true)
  view.setUint32(4, snaplen, true)
  const options: Options = [[INTERFACE_NAME, name]]
  if (description !== null) options.push([INTERFACE_DESCRIPTION, description])
  options.push([INTERFACE_TIME_RESOLUTION, new Uint8Array([9])])
  return block(INTERFACE, body, options)
}

/**
 * Builds an interface statistics block. The counters are totals since the capture began, so the last such block of an
 * interface counts.
 */
export function statisticsBlock(index: number, time: bigint, received: number, dropped: number): Uint8Array {
  const body = new Uint8Array(12)
  const view = new DataView(body.buffer)
  view.setUint32(0, index, true)
  setTime(view, 4, time)
  const counter = (value: number) => new Uint8Array(new BigUint64Array([BigInt(value)]).buffer)
  return block(STATISTICS, body, [
    [STATISTICS_RECEIVED, counter(received)],
    [STATISTICS_DROPPED, counter(dropped)],
  ])
}

export function packetBlockBytes(captured: number): number {
  return PACKET_OVERHEAD_BYTES + padded(captured)
}

/**
 * Writes a packet block at offset `at` of a buffer with space for `packetBlockBytes`. Returns the offset after the
 * block.
 */
export function writePacketBlock(into: Uint8Array, view: DataView, at: number, frame: CapturedFrame): number {
  const { bytes } = frame
  const total = packetBlockBytes(bytes.length)
  view.setUint32(at, PACKET, true)
  view.setUint32(at + 4, total, true)
  view.setUint32(at + 8, frame.interface, true)
  setTime(view, at + 12, frame.time)
  view.setUint32(at + 20, bytes.length, true)
  view.setUint32(at + 24, frame.length, true)
  if (bytes.length % 4 !== 0) view.setUint32(at + total - 8, 0)
  into.set(bytes, at + 28)
  view.setUint32(at + total - 4, total, true)
  return at + total
}

/**
 * A buffer for splitting a time into halves, since pcapng stores the upper half first. It avoids the BigInts that
 * shifts and masks would allocate.
 */
const TIME = new BigUint64Array(1)
const TIME_HALVES = new Uint32Array(TIME.buffer)

function setTime(view: DataView, at: number, time: bigint): void {
  TIME[0] = time
  view.setUint32(at, TIME_HALVES[1]!, true)
  view.setUint32(at + 4, TIME_HALVES[0]!, true)
}

function timeAt(view: DataView, at: number): bigint {
  TIME_HALVES[1] = view.getUint32(at, true)
  TIME_HALVES[0] = view.getUint32(at + 4, true)
  return TIME[0]!
}

function padded(length: number): number {
  return (length + 3) & ~3
}

function block(type: number, body: Uint8Array, options: Options): Uint8Array {
  const values = options.map(([code, value]) => {
    const bytes = typeof value === "string" ? new TextEncoder().encode(value) : value
    return { code, bytes: bytes.subarray(0, 65_532) }
  })
  const total = 12 + body.length + values.reduce((sum, { bytes }) => sum + 4 + padded(bytes.length), 4)
  const whole = new Uint8Array(total)
  const view = new DataView(whole.buffer)
  view.setUint32(0, type, true)
  view.setUint32(4, total, true)
  whole.set(body, 8)
  let at = 8 + body.length
  for (const { code, bytes } of values) {
    view.setUint16(at, code, true)
    view.setUint16(at + 2, bytes.length, true)
    whole.set(bytes, at + 4)
    at += 4 + padded(bytes.length)
  }
  view.setUint32(total - 4, total, true)
  return whole
}

/** Splits a pcapng stream at block boundaries. */
export class BlockSplitter {
  #rest: Uint8Array = new Uint8Array(0)

  /**
   * Adds a chunk, and returns the blocks that are now complete. Throws an `Error` if the stream is not pcapng as this
   * module writes it.
   */
  add(chunk: Uint8Array): Uint8Array {
    const data = this.#rest.length === 0 ? chunk : Buffer.concat([this.#rest, chunk])
    const view = viewOf(data)
    let end = 0
    while (data.length - end >= 12) {
      const total = view.getUint32(end + 4, true)
      if (total < 12 || total % 4 !== 0 || total > BLOCK_MAX_BYTES) throw new Error("malformed pcapng block")
      if (data.length - end < total) break
      end += total
    }
    this.#rest = data.slice(end)
    return data.subarray(0, end)
  }
}

/**
 * Parses the complete blocks that `BlockSplitter` returns. The frames' bytes are views of `whole`, not copies. If
 * `skipFrame` is given, it is called for each frame instead of parsing the frame.
 */
export function parseBlocks(whole: Uint8Array, skipFrame?: () => void): Block[] {
  const view = viewOf(whole)
  const blocks: Block[] = []
  for (let at = 0; at < whole.length;) {
    const total = view.getUint32(at + 4, true)
    if (view.getUint32(at, true) !== PACKET || total < PACKET_OVERHEAD_BYTES)
      blocks.push(parseBlock(whole.subarray(at, at + total)))
    else if (skipFrame) skipFrame()
    else blocks.push(parsePacket(whole, view, at))
    at += total
  }
  return blocks
}

function parseBlock(bytes: Uint8Array): Block {
  const view = viewOf(bytes)
  const type = view.getUint32(0, true)
  const text = (value: Uint8Array | undefined) => (value ? new TextDecoder().decode(value) : null)
  if (type === SECTION) return { kind: "section", comment: text(optionsOf(view, 24).get(OPTION_COMMENT)) }
  if (type === INTERFACE) {
    const options = optionsOf(view, 16)
    const name = text(options.get(INTERFACE_NAME)) ?? ""
    return { kind: "interface", name, description: text(options.get(INTERFACE_DESCRIPTION)) }
  }
  if (type === STATISTICS && bytes.length >= 24) {
    const options = optionsOf(view, 20)
    const counter = (code: number) => {
      const value = options.get(code)
      return value?.length === 8 ? Number(viewOf(value).getBigUint64(0, true)) : 0
    }
    const received = counter(STATISTICS_RECEIVED)
    return {
      kind: "statistics",
      interface: view.getUint32(8, true),
      time: timeAt(view, 12),
      received,
      dropped: counter(STATISTICS_DROPPED),
    }
  }
  return { kind: "unknown" }
}

function parsePacket(whole: Uint8Array, view: DataView, at: number): Block {
  const captured = view.getUint32(at + 20, true)
  if (captured > view.getUint32(at + 4, true) - PACKET_OVERHEAD_BYTES) throw new Error("malformed pcapng packet")
  return {
    kind: "frame",
    interface: view.getUint32(at + 8, true),
    time: timeAt(view, at + 12),
    length: view.getUint32(at + 24, true),
    bytes: whole.subarray(at + 28, at + 28 + captured),
  }
}

function optionsOf(view: DataView, from: number): Map<number, Uint8Array> {
  const found = new Map<number, Uint8Array>()
  const end = view.byteLength - 4
  for (let at = from; at + 4 <= end;) {
    const code = view.getUint16(at, true)
    const length = view.getUint16(at + 2, true)
    if (code === 0 || at + 4 + length > end) break
    found.set(code, new Uint8Array(view.buffer, view.byteOffset + at + 4, length))
    at += 4 + padded(length)
  }
  return found
}

// Returns the description of a pcapng interface that names the network being captured.

export function networkDescription({ name, vni }: { name: string; vni: number }): string {
  return `network ${name}, VNI ${vni}`
}

/**
 * Parses the result of `networkDescription`. Returns null for other descriptions, such as those of captures on the
 * underlay.
 */
export function parseNetworkDescription(text: string | null): { name: string; vni: number } | null {
  const found = /^network (\S+), VNI (\d+)$/.exec(text ?? "")
  return found ? { name: found[1]!, vni: Number(found[2]) } : null
}

/**
 * `(missing)@<node>` names an interface without frames, whose description says why a node's frames are missing. Unlike
 * a comment of the section, it can be written while the capture runs. No workload can have this name, because of the
 * parentheses.
 */
export const MISSING_POINT_PREFIX = "(missing)@"
