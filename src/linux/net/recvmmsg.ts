/** recvmmsg(2): receives many datagrams with one system call, into buffers that are allocated once. */
import { addressOf, lastErrno, libc } from "../ffi.ts"
import { MSG_TRUNC } from "./sockets.ts"

/**
 * Receives up to `headers.count` datagrams in one call, cutting each to the size of its slot. Returns their number, or
 * a negative error number.
 */
export function recvmmsg(fd: number, headers: MmsgHeaders, flags = 0): number {
  const count = libc().calls.recvmmsg(fd, headers.bytes, headers.count, flags, null)
  return count < 0 ? -lastErrno() : count
}

/** The scatter list of `recvmmsg`: `count` slots of `slotBytes` each, in one arena. */
export interface MmsgHeaders {
  readonly bytes: Uint8Array
  readonly count: number
  readonly slotBytes: number
  readonly arena: Uint8Array
  /** Received bytes in slot `index`. */
  length(index: number): number
  /** True if the datagram was longer than its slot. */
  truncated(index: number): boolean
  /** The `int` control message of this level and type that came with a datagram; null if there is none. */
  controlInt(index: number, level: number, type: number): number | null
  /** The `struct sockaddr_in` of a datagram's sender, at `index * SOCKADDR_IN_BYTES`; empty unless requested. */
  readonly senders: Uint8Array
  /**
   * Resets the length of each control buffer, which the kernel overwrites. Call it before each receive with control
   * messages.
   */
  rearm(): void
  /** `vectors` and `controls` are kept here so that the garbage collector does not free what `bytes` points to. */
  readonly vectors: Uint8Array
  readonly controls: Uint8Array
}

/**
 * The size of `struct mmsghdr`: a 56-byte msghdr (name at 0, its length at 8, iov at 16, its count at 24, control at
 * 32, its length at 40, flags at 48) and the length at 56.
 */
const MMSGHDR_BYTES = 64
/**
 * The size of one control message with an `int`: `struct cmsghdr` (16 bytes of length, level and type), the value and
 * padding.
 */
const CONTROL_INT_BYTES = 24
export const SOCKADDR_IN_BYTES = 16

/**
 * Allocates the buffers for `recvmmsg`. `control` reserves space for one `int` control message with each datagram, and
 * `ipv4Senders` for its sender's address.
 */
export function mmsgHeaders(count: number, slotBytes: number, control = false, ipv4Senders = false): MmsgHeaders {
  // The ArrayBuffers are explicit, because the engine may move the bytes of small typed arrays, and the kernel gets
  // pointers to them.
  const arena = new Uint8Array(new ArrayBuffer(count * slotBytes))
  const vectors = new Uint8Array(new ArrayBuffer(count * 16))
  const bytes = new Uint8Array(new ArrayBuffer(count * MMSGHDR_BYTES))
  const controlBytes = control ? CONTROL_INT_BYTES : 0
  const controls = new Uint8Array(new ArrayBuffer(count * CONTROL_INT_BYTES))
  const senders = new Uint8Array(new ArrayBuffer(ipv4Senders ? count * SOCKADDR_IN_BYTES : 0))
  const controlView = new DataView(controls.buffer)
  const vectorView = new DataView(vectors.buffer)
  const view = new DataView(bytes.buffer)
  for (let i = 0; i < count; i++) {
    vectorView.setBigUint64(i * 16, addressOf(arena) + BigInt(i * slotBytes), true)
    vectorView.setBigUint64(i * 16 + 8, BigInt(slotBytes), true)
    view.setBigUint64(i * MMSGHDR_BYTES + 16, addressOf(vectors) + BigInt(i * 16), true)
    view.setBigUint64(i * MMSGHDR_BYTES + 24, 1n, true)
    if (control) view.setBigUint64(i * MMSGHDR_BYTES + 32, addressOf(controls) + BigInt(i * CONTROL_INT_BYTES), true)
    if (!ipv4Senders) continue
    view.setBigUint64(i * MMSGHDR_BYTES, addressOf(senders) + BigInt(i * SOCKADDR_IN_BYTES), true)
    view.setUint32(i * MMSGHDR_BYTES + 8, SOCKADDR_IN_BYTES, true)
  }
  const rearm = () => {
    // Only the lower half of the 64-bit length is written, because the upper half stays zero.
    for (let i = 0; i < count; i++) view.setUint32(i * MMSGHDR_BYTES + 40, controlBytes, true)
  }
  rearm()
  return {
    bytes,
    count,
    slotBytes,
    arena,
    vectors,
    controls,
    senders,
    rearm,
    controlInt: (index, level, type) => {
      const at = index * CONTROL_INT_BYTES
      if (view.getUint32(index * MMSGHDR_BYTES + 40, true) < CONTROL_INT_BYTES - 4) return null
      if (controlView.getInt32(at + 8, true) !== level || controlView.getInt32(at + 12, true) !== type) return null
      return controlView.getInt32(at + 16, true)
    },
    length: (index) => view.getUint32(index * MMSGHDR_BYTES + 56, true),
    truncated: (index) => (view.getInt32(index * MMSGHDR_BYTES + 48, true) & MSG_TRUNC) !== 0,
  }
}
