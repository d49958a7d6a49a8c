/**
 * Lists listening TCP sockets as `ss -lt` does, and reads their accept queues (sock_diag(7)). For listening sockets the
 * kernel need not walk its table of connections.
 */
import { nullOnErrno } from "../linux/errno.ts"
import { listeningAddress, type ListeningPort, readListeningSockets } from "../linux/net/listening-sockets.ts"
import { AF_INET, AF_INET6 } from "./constants.ts"
import { attributesAfter, type MessageWriter, type ReceivedMessage } from "./message.ts"
import { NetlinkSocket } from "./socket.ts"

export const NETLINK_SOCK_DIAG = 4
export const SOCK_DIAG_BY_FAMILY = 20
export const IPPROTO_TCP = 6
const TCP_ESTABLISHED = 1
const TCP_CLOSE_WAIT = 8
const TCP_LISTEN = 10
/** The size of `struct inet_diag_sockid`, and the offsets of its local port and address in `struct inet_diag_msg`. */
const SOCKET_ID_BYTES = 48
const PORT_AT = 4
const ADDRESS_AT = 8
/** Further offsets in `struct inet_diag_msg`. A listener's two queues are the length and the limit of its backlog. */
const MESSAGE = { cookie: 44, receiveQueue: 56, sendQueue: 60, inode: 68, bytes: 72 }
/** The attribute that holds `struct tcp_info`, and the offset of `tcpi_last_data_sent` in that structure. */
const INET_DIAG_INFO = 2
const LAST_DATA_SENT_AT = 44
/** The attribute that holds the option IPV6_V6ONLY of a listening socket. */
const INET_DIAG_SKV6ONLY = 11

export interface AcceptQueue {
  /** The number of connections that the kernel has completed and the program has not accepted. */
  waiting: number
  /** True if the kernel drops further connections. */
  isFull: boolean
}

export interface WaitingConnection {
  id: string
  ageMs: number
}

interface Query {
  states: readonly number[]
  /** The local port. The default is any. */
  port?: number
  hasInfo?: boolean
}

/**
 * Lists the listening TCP and UDP ports in this thread's network namespace. UDP comes from /proc, and so does TCP if
 * the kernel lacks CONFIG_INET_DIAG.
 */
export function listeningPorts(): ListeningPort[] {
  const tcp =
    nullOnErrno(["EPROTONOSUPPORT", "ENOENT"], () => listTcp({ states: [TCP_LISTEN] }, decode)) ??
    readListeningSockets("tcp")
  return [...tcp, ...readListeningSockets("udp")]
}

/** Reads the accept queues of the sockets that listen on the port at one of the addresses, in this thread's namespace. */
export function acceptQueue(addresses: readonly string[], port: number): AcceptQueue {
  const queues = listTcp({ states: [TCP_LISTEN], port }, (message) => {
    if (!isAt(addresses, message)) return null
    const waiting = message.view.getUint32(message.start + MESSAGE.receiveQueue, true)
    return { waiting, isFull: waiting > message.view.getUint32(message.start + MESSAGE.sendQueue, true) }
  })
  return { waiting: queues.reduce((sum, { waiting }) => sum + waiting, 0), isFull: queues.some(({ isFull }) => isFull) }
}

/**
 * Lists the connections to the port, at any address, that wait to be accepted. The kernel walks its whole table of
 * connections for this.
 */
export function unaccepted(port: number): WaitingConnection[] {
  return listTcp({ states: [TCP_ESTABLISHED, TCP_CLOSE_WAIT], port, hasInfo: true }, (message) => {
    const { view, start } = message
    // A connection gets its inode from accept(2). It has sent nothing before, so its idle time is its age.
    if (view.getUint32(start + MESSAGE.inode, true) !== 0) return null
    const info = attributesAfter(message, MESSAGE.bytes).find(INET_DIAG_INFO)
    if (!info) return null
    const ageMs = view.getUint32(info.start + LAST_DATA_SENT_AT, true)
    return { id: view.getBigUint64(start + MESSAGE.cookie, true).toString(), ageMs }
  })
}

function isAt(addresses: readonly string[], message: ReceivedMessage): boolean {
  const { address } = decode(message)
  return address === null || addresses.includes(address)
}

function listTcp<T>(query: Query, decodeOne: (message: ReceivedMessage) => T | null): T[] {
  using socket = NetlinkSocket.open({ family: NETLINK_SOCK_DIAG, describe: () => "list TCP sockets" })
  return [AF_INET, AF_INET6].flatMap((family) =>
    socket.dump(SOCK_DIAG_BY_FAMILY, SOCK_DIAG_BY_FAMILY, (writer) => putRequest(writer, family, query), decodeOne),
  )
}

/** Writes a `struct inet_diag_req_v2`. */
function putRequest(writer: MessageWriter, family: number, { states, port = 0, hasInfo }: Query): void {
  writer.u8(family)
  writer.u8(IPPROTO_TCP)
  writer.u8(hasInfo ? 1 << (INET_DIAG_INFO - 1) : 0)
  writer.u8(0)
  writer.u32(states.reduce((bits, state) => bits | (1 << state), 0))
  // The socket's id begins with the local port, in network byte order.
  for (const byte of [port >> 8, port & 0xff, 0, 0]) writer.u8(byte)
  for (let at = 4; at < SOCKET_ID_BYTES; at += 4) writer.u32(0)
}

function decode(message: ReceivedMessage): ListeningPort {
  const { bytes, view, start } = message
  const isIpv4 = bytes[start] === AF_INET
  const address = listeningAddress(
    Buffer.from(bytes.subarray(start + ADDRESS_AT, start + ADDRESS_AT + (isIpv4 ? 4 : 16))),
  )
  const onlyFamily = address === null && (isIpv4 ? 4 : isIpv6Only(message) && 6)
  return { protocol: "tcp", address, port: view.getUint16(start + PORT_AT), ...(onlyFamily && { onlyFamily }) }
}

function isIpv6Only(message: ReceivedMessage): boolean {
  return attributesAfter(message, MESSAGE.bytes).find(INET_DIAG_SKV6ONLY)?.u8() === 1
}
