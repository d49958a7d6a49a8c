/** IP sockets that Bun does not offer. */
import { tryOr } from "../../base/errors.ts"
import { errnoName, LinuxError, unlessRefused } from "../errno.ts"
import { cstring } from "../ffi.ts"
import { close } from "../libc.ts"
import {
  bind,
  connect,
  openSocket,
  recvfrom,
  sendto,
  setSocketFilter,
  setsockopt,
  SO_BINDTODEVICE,
  SO_RCVBUF,
  SOCK_DGRAM,
  SOCK_NONBLOCK,
  SOCK_RAW,
  type SocketSpec,
  SOL_SOCKET,
  SOL_UDP,
  UDP_SEGMENT,
} from "./sockets.ts"
import type { NamespaceRef } from "../namespaces.ts"
import { type DatagramReader, readDatagrams, readEach } from "../runtime/readable.ts"

const IPPROTO_IP = 0
const IPPROTO_UDP = 17
export const IPPROTO_IPV6 = 41
const IPPROTO_RAW = 255
/** include/uapi/linux/in.h and in6.h. PMTUDISC_PROBE sets DF and ignores path MTUs that the kernel has learned. */
const IP_TTL = 2
const IP_MTU_DISCOVER = 10
const IPV6_MTU_DISCOVER = 23
const PMTUDISC_WANT = 1
const PMTUDISC_PROBE = 3
/** The socket option that makes the kernel write the checksum at a given offset of what a raw IPv6 socket sends. */
const IPV6_CHECKSUM = 7
const UDP_CHECKSUM_OFFSET = 6
const UDP_HEADER_BYTES = 8
/** This value restores the default of IP_TTL and of IPV6_CHECKSUM. */
const OPTION_DEFAULT = -1

export interface Datagram {
  /** The source address. Both addresses have four or sixteen bytes. */
  from: Uint8Array
  to: Uint8Array
  port: number
  payload: Uint8Array
  /** The sending namespace; this thread's own if omitted. */
  namespace?: NamespaceRef
  /** The IPv4 TTL, by default the host's. */
  ttl?: number
}

export type RawDatagram = Omit<Datagram, "from" | "namespace"> & { from?: Uint8Array }

/**
 * Sends one UDP packet with DF set, from a port that the kernel chooses. Returns null on success, and otherwise the
 * error's name, such as EMSGSIZE (larger than the device's MTU), EPERM (a firewall rule of this host) or ENETUNREACH.
 * With `isBatch`, two copies pass the stack as one large packet.
 */
export function sendUnfragmented(datagram: Datagram & { device?: string }, isBatch = false): string | null {
  const { from, to, port, payload, namespace, ttl, device } = datagram
  const family = to.length === 4 ? AF_INET : AF_INET6
  return withSocket({ family, type: SOCK_DGRAM, namespace }, (fd) => {
    if (ttl !== undefined) setsockopt(fd, IPPROTO_IP, IP_TTL, ttl)
    if (device !== undefined) setsockopt(fd, SOL_SOCKET, SO_BINDTODEVICE, cstring(device))
    forbidFragments(fd, family)
    if (isBatch) setsockopt(fd, SOL_UDP, UDP_SEGMENT, payload.length)
    bind(fd, socketAddress(from, 0))
    sendto(fd, isBatch ? Buffer.concat([payload, payload]) : payload, socketAddress(to, port))
  })
}

/**
 * Sends one UDP packet from a port that another socket owns. Without `from`, the route chooses the source address.
 * Returns null on success, and otherwise the error's name.
 */
export function sendFromPort(sourcePort: number, datagram: RawDatagram) {
  const family = datagram.to.length === 4 ? AF_INET : AF_INET6
  return withSocket({ family, type: SOCK_RAW }, (fd) => sendByRawSocket(fd, sourcePort, datagram))
}

function sendByRawSocket(fd: number, sourcePort: number, { from, to, port, payload, ttl }: RawDatagram): void {
  // The checksum stays 0, which IPv4 takes for none (RFC 768).
  const packet = Buffer.concat([Buffer.alloc(UDP_HEADER_BYTES), payload])
  for (const [at, value] of [sourcePort, port, packet.length].entries()) packet.writeUInt16BE(value, 2 * at)
  if (to.length > 4) setsockopt(fd, IPPROTO_IPV6, IPV6_CHECKSUM, UDP_CHECKSUM_OFFSET)
  if (ttl !== undefined) setsockopt(fd, IPPROTO_IP, IP_TTL, ttl)
  if (from) bind(fd, socketAddress(from))
  sendto(fd, packet, socketAddress(to))
}

/**
 * Sends packets of an IP protocol with DF set, and stops at the first that the kernel refuses. Throws if the socket
 * cannot be opened.
 */
export function sendRaw(
  namespace: NamespaceRef | undefined,
  to: Uint8Array,
  protocol: number,
  packets: readonly Uint8Array[],
  from?: Uint8Array,
): void {
  const family = to.length === 4 ? AF_INET : AF_INET6
  openSocket({ family, type: SOCK_RAW | SOCK_NONBLOCK, protocol, namespace }, (fd) => {
    forbidFragments(fd, family)
    // A refusal is ignored, because the caller's trace shows where the packet ended.
    unlessRefused(() => {
      if (from) bind(fd, socketAddress(from))
      for (const packet of packets) sendto(fd, packet, socketAddress(to))
    })
    close(fd)
  })
}

/** Sends packets that include their IP header, each to its address. Packets that the kernel refuses are skipped. */
export function sendIpPackets(
  namespace: NamespaceRef | undefined,
  packets: readonly { to: Uint8Array; bytes: Uint8Array }[],
): void {
  for (const [family, some] of Map.groupBy(packets, ({ to }) => (to.length === 4 ? AF_INET : AF_INET6)))
    withSocket({ family, type: SOCK_RAW, protocol: IPPROTO_RAW, namespace }, (fd) => {
      for (const { to, bytes } of some) tryOr(0, () => sendto(fd, bytes, socketAddress(to)))
    })
}

function forbidFragments(fd: number, family: number, isForbidden = true): void {
  const mode = isForbidden ? PMTUDISC_PROBE : PMTUDISC_WANT
  if (family === AF_INET) setsockopt(fd, IPPROTO_IP, IP_MTU_DISCOVER, mode)
  else setsockopt(fd, IPPROTO_IPV6, IPV6_MTU_DISCOVER, mode)
}

function withSocket(
  { family, type, protocol = IPPROTO_UDP, namespace }: Omit<SocketSpec, "protocol"> & { protocol?: number },
  use: (fd: number) => void,
): string | null {
  return refusalOf(() =>
    openSocket({ family, type: type | SOCK_NONBLOCK, protocol, namespace }, (fd) => {
      use(fd)
      close(fd)
    }),
  )
}

/** Returns the name of the kernel's error that `send` throws, or null. */
function refusalOf(send: () => void): string | null {
  try {
    send()
    return null
  } catch (error) {
    if (error instanceof LinuxError) return errnoName(error.errno)
    throw error
  }
}

// The code below receives selected UDP packets to this host, whichever socket owns their port: a raw socket gets a copy
// of each packet that the host's firewall accepts. A BPF filter in the kernel drops all other packets, so they cost no
// system call.

export type AddressFamily = 4 | 6

export interface PacketEnds {
  source: Uint8Array
  sourcePort: number
  port: number
  /** The destination address, or null for IPv6, where raw sockets do not return the IP header. */
  destination: Uint8Array | null
}

export interface UdpCaptureOptions {
  family: AddressFamily
  /** Destination port. */
  port: number
  /** A second destination port, whose packets are captured too. */
  otherPort?: number
  /** 32-bit words that the UDP payload must contain, in network byte order. */
  words: readonly { offset: number; value: number }[]
  bufferBytes: number
  onPacket: (payload: Uint8Array, ends: PacketEnds) => void
  /** This callback runs when the socket has failed and receives nothing more. */
  onFailed: (error: unknown) => void
}

export interface UdpCapture extends DatagramReader {
  /**
   * Sends like `sendFromPort`, but by the capture's own socket, so that it needs no descriptor, socket or local port.
   * Use it only in a shortage: for that moment, the capture misses the packets to the host's other addresses.
   */
  send(sourcePort: number, datagram: RawDatagram & { mayFragment?: true }): string | null
  /** A paused capture still sends. It receives nothing, so the kernel no longer clones each UDP packet for it. */
  setPaused(isPaused: boolean): void
}

/** A paused capture is bound to a multicast group that is reserved for documentation (RFC 6676). */
const UNUSED_GROUP = { 4: Uint8Array.fromHex("e9fc0000"), 6: Uint8Array.fromHex("ff0e00000000000000000db800000000") }

/**
 * Starts capturing UDP packets in this thread's network namespace. Throws `LinuxError`: EPERM without CAP_NET_RAW,
 * EAFNOSUPPORT without IPv6.
 */
export function openUdpCapture(options: UdpCaptureOptions): UdpCapture {
  const family = options.family === 4 ? AF_INET : AF_INET6
  return openSocket({ family, type: SOCK_RAW | SOCK_NONBLOCK, protocol: IPPROTO_UDP }, (fd) => {
    setSocketFilter(fd, filterProgram(options))
    setsockopt(fd, SOL_SOCKET, SO_RCVBUF, options.bufferBytes)
    const deliver = ({ payload, ends }: UdpPacket) => options.onPacket(payload, ends)
    const onDatagram = (ip: Uint8Array) => deliver(splitUdpPacket(ip))
    const reader =
      family === AF_INET6
        ? readWithSenders(fd, (udp, sender) => deliver(splitUdp(udp, sender.slice(8, 24), null)))
        : readDatagrams(fd, { onDatagram, onFailed: options.onFailed })
    let isPaused = false
    const group = UNUSED_GROUP[options.family]
    const rebind = () => bind(fd, socketAddress(isPaused ? group : new Uint8Array(group.length)))
    return {
      close: () => reader.close(),
      send(...packet) {
        const refusal = refusalOf(() => sendByCapture(fd, family, ...packet))
        rebind()
        return refusal
      },
      setPaused(value) {
        isPaused = value
        rebind()
      },
    }
  })
}

type UdpPacket = { payload: Uint8Array; ends: PacketEnds }

/** Splits a UDP packet that begins with an IPv4 header, or with an IPv6 header without extensions. */
export function splitUdpPacket(ip: Uint8Array): UdpPacket {
  if (ip[0]! >> 4 === 6) return splitUdp(ip.subarray(40), ip.slice(8, 24), ip.slice(24, 40))
  return splitUdp(ip.subarray((ip[0]! & 0xf) * 4), ip.slice(12, 16), ip.slice(16, 20))
}

function splitUdp(udp: Uint8Array, source: Uint8Array, destination: Uint8Array | null): UdpPacket {
  const sourcePort = (udp[0]! << 8) | udp[1]!
  const port = (udp[2]! << 8) | udp[3]!
  return { payload: udp.slice(UDP_HEADER_BYTES), ends: { source, sourcePort, port, destination } }
}

function sendByCapture(fd: number, family: number, ...[sourcePort, datagram]: Parameters<UdpCapture["send"]>): void {
  try {
    forbidFragments(fd, family, !datagram.mayFragment)
    sendByRawSocket(fd, sourcePort, datagram)
  } finally {
    if (family === AF_INET) setsockopt(fd, IPPROTO_IP, IP_TTL, OPTION_DEFAULT)
    else setsockopt(fd, IPPROTO_IPV6, IPV6_CHECKSUM, OPTION_DEFAULT)
  }
}

/**
 * Reads datagrams together with their sender, which Bun's reader does not report. `onDatagram` gets the sender as a
 * `struct sockaddr_in6`. The reader takes ownership of `fd`.
 */
function readWithSenders(fd: number, onDatagram: (bytes: Uint8Array, sender: Uint8Array) => void): DatagramReader {
  let buffer: Uint8Array | undefined
  const sender = new Uint8Array(28)
  return readEach(fd, () => {
    buffer ??= new Uint8Array(65_536)
    const length = recvfrom(fd, buffer, sender)
    if (length >= 0) onDatagram(buffer.subarray(0, length), sender)
    return length >= 0
  })
}

/** `struct sock_filter` of include/uapi/linux/filter.h: code, jump if true, jump if false, value. */
type Instruction = [code: number, jt: number, jf: number, k: number]
const LOAD_HEADER_LENGTH = 0xb1 // x = 4 * (packet[k] & 0xf): BPF_LDX | BPF_B | BPF_MSH
const LOAD_X = 0x01 // x = k: BPF_LDX | BPF_W | BPF_IMM
const LOAD_HALF = 0x48 // a = 16 bits at x + k: BPF_LD | BPF_H | BPF_IND
const LOAD_WORD = 0x40 // BPF_LD | BPF_W | BPF_IND
const JUMP_EQUAL = 0x15 // BPF_JMP | BPF_JEQ | BPF_K
const JUMP_ABOVE = 0x25 // BPF_JMP | BPF_JGT | BPF_K
const RETURN = 0x06 // BPF_RET | BPF_K
const LOAD_TRANSPORT_AT: Record<AddressFamily, Instruction> = { 4: [LOAD_HEADER_LENGTH, 0, 0, 0], 6: [LOAD_X, 0, 0, 0] }

/**
 * Returns a BPF program that accepts UDP packets to the port that contain the words. The filter sees IPv4 packets from
 * their IP header, and IPv6 packets from their UDP header.
 */
export function filterProgram({
  family,
  port,
  otherPort,
  words,
}: Pick<UdpCaptureOptions, "family" | "port" | "otherPort" | "words">): Uint8Array {
  const tests: [load: number, at: number, value: number][] = [
    [LOAD_HALF, 2, port],
    ...words.map(({ offset, value }): [number, number, number] => [LOAD_WORD, UDP_HEADER_BYTES + offset, value]),
  ]
  const program: Instruction[] = [LOAD_TRANSPORT_AT[family]]
  tests.forEach(([load, at, value], index) => {
    const toRefusal = (tests.length - index - 1) * 2 + 1
    program.push([load, 0, 0, at])
    if (index === 0 && otherPort !== undefined) program.push([JUMP_EQUAL, 1, 0, otherPort])
    program.push([JUMP_EQUAL, 0, toRefusal, value])
  })
  return encodeFilter(program)
}

/** Encodes the tests, followed by one instruction that accepts the packet and one that refuses it. */
function encodeFilter(tests: readonly Instruction[]): Uint8Array {
  const program: Instruction[] = [...tests, [RETURN, 0, 0, 0xffffffff], [RETURN, 0, 0, 0]]
  const bytes = new Uint8Array(program.length * 8)
  const view = new DataView(bytes.buffer)
  program.forEach(([code, jt, jf, k], index) => {
    view.setUint16(index * 8, code, true)
    view.setUint8(index * 8 + 2, jt)
    view.setUint8(index * 8 + 3, jf)
    view.setUint32(index * 8 + 4, k, true)
  })
  return bytes
}

/** Selects the packets of an IP protocol that have a number at an offset from their transport header. */
export interface PacketPattern {
  protocol: number
  offset: number
  bytes: 2 | 4
  value: number
}

export interface DeliveryWatch {
  /** Whether a selected packet has passed the firewall since the watch began. */
  isDelivered(): boolean
  close(): void
}

/** Watches for packets that the namespace's firewall lets through to its sockets. Throws `LinuxError`. */
export function watchDelivery(
  namespace: NamespaceRef | undefined,
  family: AddressFamily,
  { protocol, offset, bytes, value }: PacketPattern,
): DeliveryWatch {
  const load: Instruction = [bytes === 2 ? LOAD_HALF : LOAD_WORD, 0, 0, offset]
  return watchPackets({ namespace, family, protocol }, [load, [JUMP_EQUAL, 0, 1, value]])
}

export interface VxlanPattern extends Pick<Datagram, "from" | "to" | "port"> {
  /** The sizes of the UDP payload. */
  minBytes: number
  maxBytes: number
}

/** Watches for VXLAN packets with a VNI other than 0 that this host's firewall lets through. Throws `LinuxError`. */
export function watchVxlan({ from, to, port, minBytes, maxBytes }: VxlanPattern): DeliveryWatch {
  const tests: Instruction[] = [
    [LOAD_HALF, 0, 0, 2],
    [JUMP_EQUAL, 0, 6, port],
    [LOAD_HALF, 0, 0, 4],
    [JUMP_ABOVE, 0, 4, UDP_HEADER_BYTES + minBytes - 1],
    [JUMP_ABOVE, 3, 0, UDP_HEADER_BYTES + maxBytes],
    [LOAD_WORD, 0, 0, UDP_HEADER_BYTES + 4],
    [JUMP_EQUAL, 1, 0, 0],
  ]
  return watchPackets({ family: to.length === 4 ? 4 : 6, protocol: IPPROTO_UDP }, tests, (fd) => {
    bind(fd, socketAddress(to))
    connect(fd, socketAddress(from))
    // The kernel rounds the buffer up to its minimum, so a busy path fills it with a few packets.
    setsockopt(fd, SOL_SOCKET, SO_RCVBUF, 0)
  })
}

/** `tests` read the transport header, and end in the instructions of `encodeFilter`. */
function watchPackets(
  { namespace, family, protocol }: Pick<SocketSpec, "namespace" | "protocol"> & { family: AddressFamily },
  tests: readonly Instruction[],
  setUp?: (fd: number) => void,
): DeliveryWatch {
  const spec = { family: family === 4 ? AF_INET : AF_INET6, type: SOCK_RAW | SOCK_NONBLOCK, protocol, namespace }
  return openSocket(spec, (fd) => {
    setUp?.(fd)
    const receive = () => recvfrom(fd, new Uint8Array(1), new Uint8Array(28)) >= 0
    // The socket has queued any packet since it was opened, so it is emptied while a filter refuses all packets.
    setSocketFilter(fd, encodeFilter([[RETURN, 0, 0, 0]]))
    while (receive());
    setSocketFilter(fd, encodeFilter([LOAD_TRANSPORT_AT[family], ...tests]))
    let hasReceived = false
    const isDelivered = () => {
      hasReceived ||= receive()
      return hasReceived
    }
    return { isDelivered, close: () => close(fd) }
  })
}

/** The address families of IPv4 and IPv6. */
export const AF_INET = 2
export const AF_INET6 = 10

/** `struct sockaddr_in` (16 bytes) or `struct sockaddr_in6` (28) of an address of four or sixteen bytes. */
export function socketAddress(address: Uint8Array, port = 0): Uint8Array {
  const isIpv4 = address.length === 4
  const bytes = new Uint8Array(isIpv4 ? 16 : 28)
  const view = new DataView(bytes.buffer)
  view.setUint16(0, isIpv4 ? AF_INET : AF_INET6, true)
  view.setUint16(2, port)
  bytes.set(address, isIpv4 ? 4 : 8)
  return bytes
}
