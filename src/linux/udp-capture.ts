/**
 * Receives chosen UDP packets to this host, whichever socket owns their port: a raw socket gets a copy of each packet
 * that the host's firewall accepts. A BPF filter in the kernel drops all others, so they cost no system call.
 */
import {
  close,
  SO_RCVBUF,
  SOCK_CLOEXEC,
  SOCK_NONBLOCK,
  SOCK_RAW,
  SOL_SOCKET,
  setsockopt,
  setSocketFilter,
  socket,
} from "./libc.ts"
import { readDatagrams } from "./read-datagrams.ts"
import { AF_INET, AF_INET6 } from "./socket-address.ts"

const IPPROTO_UDP = 17
const UDP_HEADER_BYTES = 8

export type AddressFamily = 4 | 6

export interface UdpCaptureOptions {
  family: AddressFamily
  /** Destination port. */
  port: number
  /** 32-bit words that the UDP payload must contain, in network byte order. */
  words: readonly { offset: number; value: number }[]
  bufferBytes: number
  /** `source` is the sender's address of four bytes; null for IPv6, where raw sockets do not return the IP header. */
  onPacket: (payload: Uint8Array, source: Uint8Array | null, sourcePort: number) => void
  /** The socket has failed and receives nothing more. */
  onFailed: (error: unknown) => void
}

export interface UdpCapture {
  /** Closing twice is allowed. */
  close(): void
}

/** Uses this thread's network namespace. Throws `LinuxError`: EPERM without CAP_NET_RAW, EAFNOSUPPORT without IPv6. */
export function openUdpCapture(options: UdpCaptureOptions): UdpCapture {
  const fd = socket(options.family === 4 ? AF_INET : AF_INET6, SOCK_RAW | SOCK_CLOEXEC | SOCK_NONBLOCK, IPPROTO_UDP)
  try {
    setSocketFilter(fd, filterProgram(options))
    setsockopt(fd, SOL_SOCKET, SO_RCVBUF, options.bufferBytes)
  } catch (error) {
    close(fd)
    throw error
  }
  return readDatagrams(fd, { onDatagram: (bytes) => deliver(options, bytes), onFailed: options.onFailed })
}

function deliver({ family, onPacket }: UdpCaptureOptions, bytes: Uint8Array): void {
  const headerBytes = family === 6 ? 0 : (bytes[0]! & 0xf) * 4
  const sourcePort = (bytes[headerBytes]! << 8) | bytes[headerBytes + 1]!
  onPacket(bytes.slice(headerBytes + UDP_HEADER_BYTES), family === 6 ? null : bytes.slice(12, 16), sourcePort)
}

/** `struct sock_filter` of include/uapi/linux/filter.h: code, jump if true, jump if false, value. */
type Instruction = [code: number, jt: number, jf: number, k: number]
const LOAD_HEADER_LENGTH = 0xb1 // x = 4 * (packet[k] & 0xf): BPF_LDX | BPF_B | BPF_MSH
const LOAD_X = 0x01 // x = k: BPF_LDX | BPF_W | BPF_IMM
const LOAD_HALF = 0x48 // a = 16 bits at x + k: BPF_LD | BPF_H | BPF_IND
const LOAD_WORD = 0x40 // BPF_LD | BPF_W | BPF_IND
const JUMP_EQUAL = 0x15 // BPF_JMP | BPF_JEQ | BPF_K
const RETURN = 0x06 // BPF_RET | BPF_K

/** Accepts packets to the port that contain the words. IPv4 packets begin with the IP header, IPv6 packets after it. */
export function filterProgram({
  family,
  port,
  words,
}: Pick<UdpCaptureOptions, "family" | "port" | "words">): Uint8Array {
  const tests: [load: number, at: number, value: number][] = [
    [LOAD_HALF, 2, port],
    ...words.map(({ offset, value }): [number, number, number] => [LOAD_WORD, UDP_HEADER_BYTES + offset, value]),
  ]
  const program: Instruction[] = [family === 4 ? [LOAD_HEADER_LENGTH, 0, 0, 0] : [LOAD_X, 0, 0, 0]]
  tests.forEach(([load, at, value], index) => {
    const toRefusal = (tests.length - index - 1) * 2 + 1
    program.push([load, 0, 0, at], [JUMP_EQUAL, 0, toRefusal, value])
  })
  program.push([RETURN, 0, 0, 0xffffffff], [RETURN, 0, 0, 0])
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
