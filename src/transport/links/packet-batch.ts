/**
 * The message of a link, the same in both directions. Numbers are big endian.
 *
 *     u16 batches of the other side that are acknowledged | run | run | ...
 *     run: u8 source device | u8 destination device | u16 bytes of each packet | u16 bytes of all | the packets
 *
 * The last packet of a run may be shorter, so that one system call sends the run. A batch without a run only
 * acknowledges, and is not acknowledged.
 */
import { DATAGRAMS_MAX, UDP_PAYLOAD_MAX_BYTES } from "../../linux/net/loopback-socket.ts"
import { protocolViolation } from "../session/session-errors.ts"

/**
 * The main (0) or the standby (1) WireGuard device. Messages on a link name devices instead of UDP ports, so that a
 * peer can reach no other local port.
 */
export type Device = 0 | 1

/** Largest size of a batch, which is enough for a full batch of jumbo frames. */
export const BATCH_MAX_BYTES = 655_360
const BATCH_HEAD_BYTES = 2
const RUN_HEAD_BYTES = 6
/**
 * The first byte of a WireGuard transport data packet. Only such packets share a run, which is sent as one segmented
 * datagram, because probes are read by a raw socket.
 */
const WIREGUARD_DATA = 4

export interface Run {
  from: Device
  to: Device
  segmentBytes: number
  packets: number
  bytes: Uint8Array
}

export interface Batch {
  acknowledged: number
  runs: Run[]
  packets: number
  /** Length of the whole message in bytes. */
  length: number
}

/** Builds one batch after the other in the same buffer. The caller adds at most DATAGRAMS_MAX packets to each. */
export class BatchWriter {
  readonly #bytes = Buffer.allocUnsafeSlow(BATCH_MAX_BYTES)
  #length = BATCH_HEAD_BYTES
  /**
   * The offset in the batch of the run (packets that share one header) that can take another packet; 0 if no run can.
   */
  #openRun = 0

  get length(): number {
    return this.#length
  }

  get isEmpty(): boolean {
    return this.#length === BATCH_HEAD_BYTES
  }

  /** Adds a packet to the batch. Returns false if the packet is empty or does not fit. */
  add(from: Device, to: Device, packet: Uint8Array): boolean {
    const bytes = this.#bytes
    if (packet.length === 0 || this.#length + RUN_HEAD_BYTES + packet.length > BATCH_MAX_BYTES) return false
    const run = this.#continuesRun(from, to, packet) ? this.#openRun : this.#beginRun(from, to, packet.length)
    bytes.set(packet, this.#length)
    this.#length += packet.length
    bytes.writeUInt16BE(this.#length - run - RUN_HEAD_BYTES, run + 4)
    this.#openRun = packet[0] === WIREGUARD_DATA && packet.length === bytes.readUInt16BE(run + 2) ? run : 0
    return true
  }

  /** Completes the batch and returns its bytes, which stay valid only until the next call of a method. */
  finish(acknowledged: number): Uint8Array {
    const batch = this.#bytes.subarray(0, this.#length)
    batch.writeUInt16BE(acknowledged)
    this.#length = BATCH_HEAD_BYTES
    this.#openRun = 0
    return batch
  }

  #continuesRun(from: Device, to: Device, packet: Uint8Array): boolean {
    const bytes = this.#bytes
    const run = this.#openRun
    if (run === 0 || packet[0] !== WIREGUARD_DATA || bytes[run] !== from || bytes[run + 1] !== to) return false
    const total = bytes.readUInt16BE(run + 4) + packet.length
    return packet.length <= bytes.readUInt16BE(run + 2) && total <= UDP_PAYLOAD_MAX_BYTES
  }

  #beginRun(from: Device, to: Device, segmentBytes: number): number {
    const run = this.#length
    this.#bytes[run] = from
    this.#bytes[run + 1] = to
    this.#bytes.writeUInt16BE(segmentBytes, run + 2)
    this.#length += RUN_HEAD_BYTES
    return run
  }
}

/** Parses a received batch. The result holds a copy of the bytes. Errors: protocol_violation. */
export function readBatch(message: unknown): Batch {
  if (!(message instanceof Uint8Array) || message.length < BATCH_HEAD_BYTES || message.length > BATCH_MAX_BYTES)
    throw malformed()
  const bytes = Buffer.from(message)
  const batch: Batch = { acknowledged: bytes.readUInt16BE(0), runs: [], packets: 0, length: bytes.length }
  for (let at = BATCH_HEAD_BYTES; at < bytes.length;) {
    const run = readRun(bytes, at)
    at += RUN_HEAD_BYTES + run.bytes.length
    batch.runs.push(run)
    batch.packets += run.packets
    if (batch.packets > DATAGRAMS_MAX) throw malformed()
  }
  return batch
}

function readRun(bytes: Buffer, at: number): Run {
  const start = at + RUN_HEAD_BYTES
  if (start > bytes.length) throw malformed()
  const from = bytes[at]
  const to = bytes[at + 1]
  const segmentBytes = bytes.readUInt16BE(at + 2)
  const total = bytes.readUInt16BE(at + 4)
  if (!isDevice(from) || !isDevice(to) || segmentBytes === 0 || total === 0 || start + total > bytes.length)
    throw malformed()
  return {
    from,
    to,
    segmentBytes,
    packets: Math.ceil(total / segmentBytes),
    bytes: bytes.subarray(start, start + total),
  }
}

export function isDevice(value: number | undefined): value is Device {
  return value === 0 || value === 1
}

function malformed() {
  return protocolViolation("malformed batch of packets")
}
