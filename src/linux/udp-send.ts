/** Single UDP packets that are never fragmented: sent whole or not at all. */
import { errnoName, LinuxError } from "./errno.ts"
import { bind, close, SOCK_CLOEXEC, SOCK_DGRAM, SOCK_NONBLOCK, SOCK_RAW, sendto, setsockopt, socket } from "./libc.ts"
import { type NamespaceRef, withNamespace } from "./namespaces.ts"
import { AF_INET, AF_INET6, socketAddress } from "./socket-address.ts"

const IPPROTO_IP = 0
const IPPROTO_UDP = 17
const IPPROTO_IPV6 = 41
/** include/uapi/linux/in.h and in6.h. PMTUDISC_PROBE sets DF and ignores path MTUs that the kernel has learned. */
const IP_TTL = 2
const IP_MTU_DISCOVER = 10
const IPV6_MTU_DISCOVER = 23
const PMTUDISC_PROBE = 3
const UDP_HEADER_BYTES = 8

export interface Datagram {
  /** Addresses of four or sixteen bytes. */
  from: Uint8Array
  to: Uint8Array
  port: number
  payload: Uint8Array
  /** The sending namespace; this thread's own if omitted. */
  namespace?: NamespaceRef
  /** Hop limit; default: the host's. IPv4 only. */
  ttl?: number
}

/**
 * Sends one UDP packet with DF set, from a port of the kernel's choice. Null on success, else the error's name:
 * EMSGSIZE (larger than the device's MTU), EPERM (a firewall rule of this host), ENETUNREACH, ...
 */
export function sendUnfragmented({ from, to, port, payload, namespace, ttl }: Datagram): string | null {
  const family = to.length === 4 ? AF_INET : AF_INET6
  return withSocket({ family, type: SOCK_DGRAM, namespace }, (fd) => {
    if (ttl !== undefined) setsockopt(fd, IPPROTO_IP, IP_TTL, ttl)
    if (family === AF_INET) setsockopt(fd, IPPROTO_IP, IP_MTU_DISCOVER, PMTUDISC_PROBE)
    else setsockopt(fd, IPPROTO_IPV6, IPV6_MTU_DISCOVER, PMTUDISC_PROBE)
    bind(fd, socketAddress(from, 0))
    sendto(fd, payload, socketAddress(to, port))
  })
}

/** Sends one IPv4 UDP packet from a port that another socket owns. The result is that of `sendUnfragmented`. */
export function sendFromPort(sourcePort: number, { to, port, payload, ttl }: Omit<Datagram, "from" | "namespace">) {
  // The checksum stays 0, which means none (RFC 768).
  const packet = Buffer.concat([Buffer.alloc(UDP_HEADER_BYTES), payload])
  for (const [at, value] of [sourcePort, port, packet.length].entries()) packet.writeUInt16BE(value, 2 * at)
  return withSocket({ family: AF_INET, type: SOCK_RAW }, (fd) => {
    if (ttl !== undefined) setsockopt(fd, IPPROTO_IP, IP_TTL, ttl)
    sendto(fd, packet, socketAddress(to))
  })
}

function withSocket(
  { family, type, namespace }: { family: number; type: number; namespace?: NamespaceRef },
  use: (fd: number) => void,
): string | null {
  let fd: number | null = null
  try {
    const create = () => socket(family, type | SOCK_CLOEXEC | SOCK_NONBLOCK, IPPROTO_UDP)
    fd = namespace === undefined ? create() : withNamespace(namespace, create)
    use(fd)
    return null
  } catch (error) {
    if (error instanceof LinuxError) return errnoName(error.errno)
    throw error
  } finally {
    if (fd !== null) close(fd)
  }
}
