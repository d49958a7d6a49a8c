/**
 * A raw ICMP socket in a network namespace. Its packets take the namespace's routes, neighbours and rules, without
 * running a program there. It receives echo replies and ICMP errors.
 */
import { errnoName, errnoText, LinuxError } from "../errno.ts"
import { cstring } from "../ffi.ts"
import { AF_INET, AF_INET6, socketAddress } from "./ip-sockets.ts"
import {
  bind,
  openSocket,
  sendto,
  setsockopt,
  SO_BINDTODEVICE,
  SO_RCVBUF,
  SOCK_NONBLOCK,
  SOCK_RAW,
  SOL_SOCKET,
} from "./sockets.ts"
import { within } from "../namespaces.ts"
import { readDatagrams } from "../runtime/readable.ts"

const IPPROTO_ICMP = 1
const IPPROTO_ICMPV6 = 58
/**
 * The socket options that filter by ICMP type (include/uapi/linux/icmp.h and icmpv6.h). A set bit in a filter drops
 * that type.
 */
const SOL_RAW = 255
const ICMP_FILTER = 1
const ICMP6_FILTER = 1
const ACCEPTED_TYPES_V4 = [0, 3, 11]
const ACCEPTED_TYPES_V6 = [129, 1, 2, 3]

export interface IcmpOptions {
  /** The namespace to open the socket in. An empty string means this thread's own namespace. */
  namespace: string
  family: 4 | 6
  /** Source address of four or sixteen bytes; null lets the kernel choose. */
  from: Uint8Array | null
  /** The interface to send and receive by; null uses the namespace's routes. */
  device: string | null
  bufferBytes: number
  /** Receives each packet. IPv4 packets begin with the IP header, and IPv6 packets with the ICMPv6 header. */
  onPacket: (packet: Uint8Array) => void
}

export interface IcmpSocket {
  /** Sends a packet. Returns null on success, and otherwise the kernel's error text. */
  send(to: Uint8Array, packet: Uint8Array): string | null
  /** Closes the socket. It may be called twice. */
  close(): void
}

/**
 * Opens a raw ICMP socket. Throws `LinuxError` for a missing namespace (`not_found`), address or interface, and EPERM
 * without CAP_NET_RAW.
 */
export async function openIcmp(options: IcmpOptions): Promise<IcmpSocket> {
  const fd = within(options.namespace, () => openInside(options))
  let closed = false
  const markClosed = () => {
    closed = true
  }
  // Replies that arrive after a failure count as lost.
  const reader = readDatagrams(fd, { onDatagram: options.onPacket, onFailed: markClosed })
  return {
    send: (to, packet) => {
      if (closed) return "the socket was closed"
      try {
        sendto(fd, packet, socketAddress(to))
        return null
      } catch (error) {
        if (!(error instanceof LinuxError)) throw error
        return errnoText(error.errno) || errnoName(error.errno)
      }
    },
    close: () => {
      reader.close()
      markClosed()
    },
  }
}

function openInside({ family, from, device, bufferBytes }: IcmpOptions): number {
  const v4 = family === 4
  const spec = v4 ? { family: AF_INET, protocol: IPPROTO_ICMP } : { family: AF_INET6, protocol: IPPROTO_ICMPV6 }
  return openSocket({ ...spec, type: SOCK_RAW | SOCK_NONBLOCK }, (fd) => {
    if (v4) setsockopt(fd, SOL_RAW, ICMP_FILTER, filterOf(ACCEPTED_TYPES_V4, 1))
    else setsockopt(fd, IPPROTO_ICMPV6, ICMP6_FILTER, filterOf(ACCEPTED_TYPES_V6, 8))
    setsockopt(fd, SOL_SOCKET, SO_RCVBUF, bufferBytes)
    if (device !== null) setsockopt(fd, SOL_SOCKET, SO_BINDTODEVICE, cstring(device))
    if (from !== null) bind(fd, socketAddress(from))
    return fd
  })
}

/**
 * Returns an ICMP filter that accepts only these types: a bitmap in host byte order with the bits of all other types
 * set.
 */
function filterOf(types: readonly number[], words: number): Uint8Array {
  const bits = new Uint32Array(words).fill(0xffffffff)
  for (const type of types) if (type >> 5 < words) bits[type >> 5] = bits[type >> 5]! & ~(1 << (type & 31))
  return new Uint8Array(bits.buffer)
}
