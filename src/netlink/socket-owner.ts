/**
 * Finds the owner of a TCP socket by one hash lookup in the kernel (sock_diag(7)). The API asks at each request, so this
 * file reuses two fixed buffers in place of `NetlinkSocket`'s general requests.
 */
import { LinuxError } from "../linux/errno.ts"
import { MSG_DONTWAIT, recv, send } from "../linux/net/sockets.ts"
import { writeAddress } from "./address-bytes.ts"
import { AF_INET, AF_INET6, NLM_F_REQUEST } from "./constants.ts"
import { IPPROTO_TCP, NETLINK_SOCK_DIAG, SOCK_DIAG_BY_FAMILY } from "./sock-diag.ts"
import { openNetlink } from "./socket.ts"

/** Offsets in a netlink message with a `struct inet_diag_req_v2`, and in one with a `struct inet_diag_msg`. */
const REQUEST = { family: 16, protocol: 17, port: 24, peerPort: 26, address: 28, peer: 44, device: 60, cookie: 64 }
const ANSWER = { state: 17, uid: 80, inode: 84 }
const HEADER = { length: 0, type: 4, flags: 6 }
const REQUEST_BYTES = 72
const ANSWER_MAX_BYTES = 256
/** ESTABLISHED, FIN_WAIT1 and FIN_WAIT2: a client that waits for an answer may have shut down its sending side. */
const CLIENT_STATES = [1, 4, 5]
/** The index of `lo` in every network namespace. A request with it also finds a socket that is bound to no device. */
const LOOPBACK_INDEX = 1

const request = new Uint8Array(REQUEST_BYTES)
const requestView = new DataView(request.buffer)
requestView.setUint32(HEADER.length, REQUEST_BYTES, true)
requestView.setUint16(HEADER.type, SOCK_DIAG_BY_FAMILY, true)
requestView.setUint16(HEADER.flags, NLM_F_REQUEST, true)
requestView.setUint8(REQUEST.protocol, IPPROTO_TCP)
requestView.setUint32(REQUEST.device, LOOPBACK_INDEX, true)
// This cookie is INET_DIAG_NOCOOKIE, which matches any socket.
request.fill(0xff, REQUEST.cookie)
const answer = new Uint8Array(ANSWER_MAX_BYTES)
const answerView = new DataView(answer.buffer)
let fd: number | undefined

export interface TcpEnd {
  address: string
  port: number
}

/**
 * Returns the uid that has created the client's socket of a connection over loopback, or null if no process holds such
 * a socket. IPv4 addresses also find an IPv6 socket that has them mapped. The first call fixes the network namespace.
 */
export function clientOwner(client: TcpEnd, server: TcpEnd): number | null {
  fd ??= openNetlink(NETLINK_SOCK_DIAG, undefined, (opened) => opened)
  request[REQUEST.family] = writeAddress(client.address, request, REQUEST.address) === 4 ? AF_INET : AF_INET6
  writeAddress(server.address, request, REQUEST.peer)
  requestView.setUint16(REQUEST.port, client.port)
  requestView.setUint16(REQUEST.peerPort, server.port)
  // The kernel queues exactly one answer before send(2) returns, so no answer is left for a later request.
  send(fd, request, REQUEST_BYTES)
  const length = recv(fd, answer, MSG_DONTWAIT)
  if (length < 0) throw new LinuxError("netlink: missing answer", -length)
  if (answerView.getUint16(HEADER.type, true) !== SOCK_DIAG_BY_FAMILY) return null
  // Without such a connection, the kernel answers with a listener on the client's port (inet_lookup). A socket that its
  // process has closed has no inode, and may show uid 0 whoever has created it (inet_twsk_diag_fill).
  const isHeld = CLIENT_STATES.includes(answer[ANSWER.state]!) && answerView.getUint32(ANSWER.inode, true) !== 0
  return isHeld ? answerView.getUint32(ANSWER.uid, true) : null
}
