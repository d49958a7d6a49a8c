/** Sends and receives raw Ethernet frames on one interface of any namespace. */
import { MTU_MAX_BYTES } from "../../base/limits.ts"
import { queueClose } from "../files/background-close.ts"
import { LinuxError } from "../errno.ts"
import { interfaceIndex, interfaceName } from "./interfaces.ts"
import {
  AF_PACKET,
  bind,
  forceReceiveBuffer,
  MSG_DONTWAIT,
  MSG_TRUNC,
  openSocket,
  recvfrom,
  sendto,
  setSocketFilter,
  setsockopt,
  SOCK_NONBLOCK,
  SOCK_RAW,
} from "./sockets.ts"
import type { NamespaceRef } from "../namespaces.ts"

/** The size of the socket's receive buffer, which holds some 5,000 frames of full size. */
const PACKET_BUFFER_BYTES = 8_388_608

const ETH_P_ALL = 3
const ENODEV = 19
/** The size of `struct sockaddr_ll` (packet(7)). */
const SOCKADDR_LL_BYTES = 20
export const SOL_PACKET = 263
const PACKET_ADD_MEMBERSHIP = 1
const PACKET_QDISC_BYPASS = 20
const PACKET_MR_PROMISC = 1
const PACKET_OTHERHOST = 3
export const PACKET_OUTGOING = 4
/** Merged frames (GRO) have up to 64 KiB, plus Ethernet header and tags. */
const FRAME_BYTES = MTU_MAX_BYTES + 64

export interface PacketOptions {
  /** The path or descriptor of the namespace, by default this thread's own. */
  namespace?: NamespaceRef
  /** Name or index of the interface; 0 receives on all. */
  device: string | number
  /** The EtherType to receive. If it is omitted, all frames are received, including outgoing frames. */
  protocol?: number
  /** If true, the socket also receives frames for other MACs. */
  promiscuous?: boolean
  /** A classic BPF program that chooses the frames, and how much of each. */
  filter?: Uint8Array
  /** If true, sent frames skip the interface's queue, and captures on that interface do not see them. */
  isDirect?: boolean
}

export interface Frame {
  /** The frame, from the destination MAC on. */
  bytes: Uint8Array
  /** True if this host has sent the frame. */
  outgoing: boolean
}

export interface ReceivedFrame extends Frame {
  interfaceIndex: number
  /** True if the destination MAC is not the interface's, so that the IP stack ignores the frame there. */
  isForOtherHost?: boolean
}

export const ETHERNET_BYTES = 14
/**
 * Returns true for ARPHRD_ETHER and ARPHRD_LOOPBACK (include/uapi/linux/if_arp.h). Packets of other device types begin
 * with their IP header.
 */
export function hasEthernetHeader(deviceType: number): boolean {
  return deviceType === 1 || deviceType === 772
}

/** All sockets share this buffer, since `receive` is synchronous and returns a copy. */
let receiveBuffer: Uint8Array | undefined

/** A raw socket on one interface. Frames wait between two calls of `receive`, up to a limit. */
export class PacketSocket {
  private readonly sender = new Uint8Array(SOCKADDR_LL_BYTES)
  private open = true

  private constructor(
    readonly fd: number,
    private readonly address: Uint8Array,
  ) {}

  /** Opens and binds the socket. Throws `not_found` (ENODEV) if there is no such interface. */
  static open(options: PacketOptions): PacketSocket {
    // Protocol 0 receives nothing until the socket is bound to its interface.
    const spec = { family: AF_PACKET, type: SOCK_RAW | SOCK_NONBLOCK, protocol: 0, namespace: options.namespace }
    return openSocket(spec, (fd) => {
      const index = typeof options.device === "number" ? options.device : deviceIndex(fd, options.device)
      forceReceiveBuffer(fd, PACKET_BUFFER_BYTES)
      if (options.filter) setSocketFilter(fd, options.filter)
      if (options.isDirect) setsockopt(fd, SOL_PACKET, PACKET_QDISC_BYPASS, 1)
      if (options.promiscuous === true) {
        const request = new Uint8Array(16)
        const view = new DataView(request.buffer)
        view.setInt32(0, index, true)
        view.setUint16(4, PACKET_MR_PROMISC, true)
        setsockopt(fd, SOL_PACKET, PACKET_ADD_MEMBERSHIP, request)
      }
      return new PacketSocket(fd, bindToDevice(fd, index, options.protocol))
    })
  }

  /** The next waiting frame, or null. Throws ENETDOWN once after the interface went down. */
  receive(): ReceivedFrame | null {
    receiveBuffer ??= new Uint8Array(FRAME_BYTES)
    const length = recvfrom(this.fd, receiveBuffer, this.sender, MSG_DONTWAIT | MSG_TRUNC)
    if (length === -11) return null
    if (length < 0) throw new LinuxError("receiving a frame", -length)
    const sender = new DataView(this.sender.buffer)
    const packet = receiveBuffer.slice(0, Math.min(length, FRAME_BYTES))
    // Packets of a tunnel device get an Ethernet header without addresses.
    const bytes = hasEthernetHeader(sender.getUint16(8, true))
      ? packet
      : Buffer.concat([new Uint8Array(ETHERNET_BYTES - 2), this.sender.subarray(2, 4), packet])
    const outgoing = this.sender[10] === PACKET_OUTGOING
    const isForOtherHost = this.sender[10] === PACKET_OTHERHOST
    return { bytes, outgoing, isForOtherHost, interfaceIndex: sender.getInt32(4, true) }
  }

  /** The present name of an interface in the socket's namespace; null if it is gone. */
  interfaceName(index: number): string | null {
    return interfaceName(this.fd, index)
  }

  /** The waiting frames, up to `limit`. */
  drain(limit: number): ReceivedFrame[] {
    const frames: ReceivedFrame[] = []
    while (frames.length < limit) {
      const frame = this.receive()
      if (frame === null) break
      frames.push(frame)
    }
    return frames
  }

  /** Sends a frame, including its Ethernet header. */
  send(frame: Uint8Array): void {
    sendto(this.fd, frame, this.address)
  }

  /**
   * Closes the socket in another thread, because `packet_release` waits 10 to 20 ms for an RCU grace period.
   * The socket may wait some seconds for the closes of other sockets, and keeps its namespace alive meanwhile.
   * A second call does nothing.
   */
  close(): void {
    if (!this.open) return
    this.open = false
    queueClose(this.fd)
  }

  [Symbol.dispose](): void {
    this.close()
  }
}

/**
 * Returns the index of an interface in the socket's namespace. Throws `not_found` (ENODEV) if there is no such
 * interface.
 */
export function deviceIndex(fd: number, name: string): number {
  const index = interfaceIndex(fd, name)
  if (index === null) throw new LinuxError(`interface ${name}`, ENODEV)
  return index
}

/**
 * Binds a packet socket to an interface, which starts the reception. Returns the bound address, which also serves for
 * sending.
 */
export function bindToDevice(fd: number, index: number, protocol = ETH_P_ALL): Uint8Array {
  const address = new Uint8Array(SOCKADDR_LL_BYTES)
  const view = new DataView(address.buffer)
  view.setUint16(0, AF_PACKET, true)
  view.setUint16(2, protocol, false)
  view.setInt32(4, index, true)
  bind(fd, address)
  return address
}
