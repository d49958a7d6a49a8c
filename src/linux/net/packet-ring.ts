/**
 * Captures frames with a ring buffer that the kernel fills and this process reads in place, without a system call for
 * each frame (Documentation/networking/packet_mmap.rst, TPACKET_V3).
 */
import { LinuxError } from "../errno.ts"
import { interfaceIndex, interfaceName } from "./interfaces.ts"
import { close } from "../libc.ts"
import {
  AF_PACKET,
  getsockopt,
  openSocket,
  setSocketFilter,
  setsockopt,
  SO_RCVBUFFORCE,
  SOCK_RAW,
  SOL_SOCKET,
  trySetsockopt,
} from "./sockets.ts"
import type { NamespaceRef } from "../namespaces.ts"
import {
  bindToDevice,
  deviceIndex,
  ETHERNET_BYTES,
  hasEthernetHeader,
  PACKET_OUTGOING,
  SOL_PACKET,
} from "./packet-socket.ts"
import { check, lastErrno, libc, ptr, toArrayBuffer } from "../ffi.ts"

const PACKET_RX_RING = 5
const PACKET_STATISTICS = 6
const PACKET_VERSION = 10
const TPACKET_V3 = 2
/** The offset of the status in a block's header. The number of frames is at 12, and the first frame's offset at 16. */
const BLOCK_STATUS = 8
const TP_STATUS_USER = 1
/** The bit in a frame's status that says that the frame had a VLAN tag. */
const TP_STATUS_VLAN_VALID = 0x10
const VLAN_TAG_BYTES = 4
/** The aligned size of `struct tpacket3_hdr`, which `struct sockaddr_ll` follows. */
const FRAME_HEADER_BYTES = 48

const BLOCK_BYTES = 1_048_576
/** The kernel hands over a block that is not full after this time. */
export const RING_DELAY_MS = 20

export interface RingOptions {
  /** The namespace to capture in, by default this thread's own. */
  namespace?: NamespaceRef
  /** The interface to capture on, or null for all interfaces of the namespace. */
  device: string | null
  /** Memory for frames that wait to be read, in MiB. */
  blocks: number
  /** A classic BPF program that chooses the frames, and how much of each. */
  filter: Uint8Array
}

export interface RingFrame {
  interfaceIndex: number
  outgoing: boolean
  /** Nanoseconds since the epoch. */
  time: bigint
  /** The frame's length in bytes on the wire. */
  length: number
  /**
   * The captured bytes, valid only during the call of `onFrame`. A VLAN tag may make them longer than the filter
   * allows.
   */
  bytes: Uint8Array
}

export class PacketRing {
  #next = 0
  #open = true
  readonly #view: DataView
  readonly #words: Int32Array

  private constructor(
    readonly fd: number,
    private readonly memory: Uint8Array,
    private readonly blocks: number,
  ) {
    this.#view = new DataView(memory.buffer)
    this.#words = new Int32Array(memory.buffer)
  }

  /** Starts a capture. Throws `not_found` (ENODEV) if there is no such interface. */
  static open({ namespace, device, blocks, filter }: RingOptions): PacketRing {
    // Protocol 0 receives nothing until the socket is bound, so no frame passes without the filter.
    return openSocket({ family: AF_PACKET, type: SOCK_RAW, protocol: 0, namespace }, (fd) => {
      const index = device === null ? 0 : deviceIndex(fd, device)
      setSocketFilter(fd, filter)
      trySetsockopt(fd, SOL_SOCKET, SO_RCVBUFFORCE, BLOCK_BYTES)
      setsockopt(fd, SOL_PACKET, PACKET_VERSION, TPACKET_V3)
      setsockopt(fd, SOL_PACKET, PACKET_RX_RING, ringRequest(blocks))
      const memory = mapMemory(fd, blocks * BLOCK_BYTES)
      bindToDevice(fd, index)
      return new PacketRing(fd, memory, blocks)
    })
  }

  /** Passes on the frames of up to `blocks` blocks. Returns how many blocks there were. */
  read(onFrame: (frame: RingFrame) => void, blocks: number = this.blocks): number {
    let count = 0
    while (count < blocks) {
      const at = this.#next * BLOCK_BYTES
      // The atomic load ensures that the block's status is read before its frames.
      if ((Atomics.load(this.#words, (at + BLOCK_STATUS) / 4) & TP_STATUS_USER) === 0) break
      this.#readBlock(at, onFrame)
      Atomics.store(this.#words, (at + BLOCK_STATUS) / 4, 0)
      this.#next = (this.#next + 1) % this.blocks
      count++
    }
    return count
  }

  #readBlock(blockAt: number, onFrame: (frame: RingFrame) => void): void {
    const view = this.#view
    const frames = view.getUint32(blockAt + 12, true)
    let at = blockAt + view.getUint32(blockAt + 16, true)
    for (let n = 0; n < frames; n++) {
      const start = at + view.getUint16(at + 24, true)
      const added = hasEthernetHeader(view.getUint16(at + FRAME_HEADER_BYTES + 8, true))
        ? this.#addVlanTag(at, start)
        : this.#addHeader(at, start)
      onFrame({
        interfaceIndex: view.getInt32(at + FRAME_HEADER_BYTES + 4, true),
        outgoing: view.getUint8(at + FRAME_HEADER_BYTES + 10) === PACKET_OUTGOING,
        time: BigInt(view.getUint32(at + 4, true)) * 1_000_000_000n + BigInt(view.getUint32(at + 8, true)),
        length: view.getUint32(at + 16, true) + added,
        bytes: this.memory.subarray(start - added, start + view.getUint32(at + 12, true)),
      })
      at += view.getUint32(at, true)
    }
  }

  /**
   * Puts a frame's outer VLAN tag back after its MAC addresses, which move into the padding before the frame. The
   * kernel passes the tag in the ring's header (`tp_vlan_tci`, `tp_vlan_tpid`). Returns the number of bytes added.
   */
  #addVlanTag(at: number, start: number): number {
    const view = this.#view
    if ((view.getUint32(at + 20, true) & TP_STATUS_VLAN_VALID) === 0) return 0
    const typeAt = start + ETHERNET_BYTES - 2
    this.memory.copyWithin(start - VLAN_TAG_BYTES, start, typeAt)
    view.setUint16(typeAt - VLAN_TAG_BYTES, view.getUint16(at + 36, true))
    view.setUint16(typeAt - 2, view.getUint32(at + 32, true))
    return VLAN_TAG_BYTES
  }

  /**
   * Puts an Ethernet header without addresses before a packet of a tunnel device, and returns its size. The kernel
   * leaves 16 bytes there (tpacket_rcv in net/packet/af_packet.c).
   */
  #addHeader(at: number, start: number): number {
    this.memory.fill(0, start - ETHERNET_BYTES, start)
    this.#view.setUint16(start - 2, this.#view.getUint16(at + FRAME_HEADER_BYTES + 2))
    return ETHERNET_BYTES
  }

  /**
   * Returns how many frames passed the filter since the last call, and how many of those were dropped for lack of
   * space.
   */
  takeStatistics(): { received: number; dropped: number } {
    const counters = new Uint32Array(getsockopt(this.fd, SOL_PACKET, PACKET_STATISTICS, 12).buffer)
    return { received: counters[0]!, dropped: counters[1]! }
  }

  /** The present name of an interface in the ring's namespace; null if it is gone. */
  interfaceName(index: number): string | null {
    return interfaceName(this.fd, index)
  }

  /** The present index of an interface in the ring's namespace; null if it does not exist. */
  interfaceIndex(name: string): number | null {
    return interfaceIndex(this.fd, name)
  }

  /** Unmaps the ring and closes the socket. It may be called twice. */
  close(): void {
    if (!this.#open) return
    this.#open = false
    check(libc().calls.munmap(ptr(this.memory), this.memory.byteLength), "munmap")
    close(this.fd)
  }
}

/** Builds a `struct tpacket_req3` (include/uapi/linux/if_packet.h). */
function ringRequest(blocks: number): Uint8Array {
  const frameBytes = 2_048
  const frames = (blocks * BLOCK_BYTES) / frameBytes
  return new Uint8Array(new Uint32Array([BLOCK_BYTES, blocks, frameBytes, frames, RING_DELAY_MS, 0, 0]).buffer)
}

const PROT_READ_WRITE = 3
const MAP_SHARED = 1
/** MAP_FAILED, (void *)-1, as `bun:ffi` returns it. */
const MAP_FAILED = 2 ** 64

/** Maps the memory of a descriptor as shared. The caller unmaps it, and must not use it afterwards. */
function mapMemory(fd: number, length: number): Uint8Array {
  const at = libc().calls.mmap(null, length, PROT_READ_WRITE, MAP_SHARED, fd, 0)
  if (at === null || Number(at) >= MAP_FAILED || Number(at) < 0)
    throw new LinuxError(`mmap descriptor ${fd}`, lastErrno())
  return new Uint8Array(toArrayBuffer(at, 0, length))
}
