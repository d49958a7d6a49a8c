/**
 * A raw ICMP socket in a network namespace. Its packets take the namespace's routes, neighbours and rules, without
 * running a program there. It receives echo replies and ICMP errors.
 */
import { errnoName, errnoText, LinuxError } from "./errno.ts"
import { AF_INET, AF_INET6, socketAddress } from "./ip-sockets.ts"
import { close } from "./libc.ts"
import {
  bind,
  SO_RCVBUF,
  SOCK_CLOEXEC,
  SOCK_NONBLOCK,
  SOCK_RAW,
  SOL_SOCKET,
  sendto,
  setsockopt,
  socket,
} from "./sockets.ts"
import { type NamespaceRef, withNamespace } from "./namespaces.ts"

const IPPROTO_ICMP = 1
const IPPROTO_ICMPV6 = 58
const SO_BINDTODEVICE = 25
/** include/uapi/linux/icmp.h and icmpv6.h. A set bit in a filter drops that type. */
const SOL_RAW = 255
const ICMP_FILTER = 1
const ICMP6_FILTER = 1
const ACCEPTED_TYPES_V4 = [0, 3, 11]
const ACCEPTED_TYPES_V6 = [129, 1, 2, 3]

export interface IcmpOptions {
  namespace: NamespaceRef
  family: 4 | 6
  /** Source address of four or sixteen bytes; null lets the kernel choose. */
  from: Uint8Array | null
  /** The interface to send and receive by; null uses the namespace's routes. */
  device: string | null
  bufferBytes: number
  /** IPv4 packets begin with the IP header, IPv6 packets with the ICMPv6 header. */
  onPacket: (packet: Uint8Array) => void
}

export interface IcmpSocket {
  /** Null on success, else the kernel's error text. */
  send(to: Uint8Array, packet: Uint8Array): string | null
  /** Closing twice is allowed. */
  close(): void
}

/** Throws `LinuxError` for a missing namespace (`not_found`), address or interface, and EPERM without CAP_NET_RAW. */
export async function openIcmp(options: IcmpOptions): Promise<IcmpSocket> {
  const fd = withNamespace(options.namespace, () => openInside(options))
  let closed = false
  const handlers = {
    data: (_socket: unknown, bytes: Uint8Array) => {
      if (!closed) options.onPacket(bytes)
    },
    // Replies that arrive after this count as lost.
    close: () => {
      closed = true
    },
    error: () => {},
  }
  const receiver = await Bun.connect({ fd, socket: handlers } as unknown as Parameters<typeof Bun.connect>[0])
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
      if (closed) return
      closed = true
      receiver.terminate()
    },
  }
}

function openInside({ family, from, device, bufferBytes }: IcmpOptions): number {
  const v4 = family === 4
  const flags = SOCK_RAW | SOCK_CLOEXEC | SOCK_NONBLOCK
  const fd = v4 ? socket(AF_INET, flags, IPPROTO_ICMP) : socket(AF_INET6, flags, IPPROTO_ICMPV6)
  try {
    if (v4) setsockopt(fd, SOL_RAW, ICMP_FILTER, filterOf(ACCEPTED_TYPES_V4, 1))
    else setsockopt(fd, IPPROTO_ICMPV6, ICMP6_FILTER, filterOf(ACCEPTED_TYPES_V6, 8))
    setsockopt(fd, SOL_SOCKET, SO_RCVBUF, bufferBytes)
    if (device !== null) setsockopt(fd, SOL_SOCKET, SO_BINDTODEVICE, new TextEncoder().encode(`${device}\0`))
    if (from !== null) bind(fd, socketAddress(from))
    return fd
  } catch (error) {
    close(fd)
    throw error
  }
}

/** A bitmap with a bit set for each type except these. Words are in host byte order. */
function filterOf(types: readonly number[], words: number): Uint8Array {
  const bits = new Uint32Array(words).fill(0xffffffff)
  for (const type of types) if (type >> 5 < words) bits[type >> 5] = bits[type >> 5]! & ~(1 << (type & 31))
  return new Uint8Array(bits.buffer)
}
