/** Listening TCP sockets, as `ss -lt` gets them (sock_diag(7)). The kernel does not visit its table of connections. */
import { nullOnErrno } from "../linux/errno.ts"
import { listeningAddress, type ListeningPort, readListeningSockets } from "../linux/listening-sockets.ts"
import { AF_INET, AF_INET6 } from "./constants.ts"
import type { MessageWriter, ReceivedMessage } from "./message.ts"
import { NetlinkSocket } from "./socket.ts"

const NETLINK_SOCK_DIAG = 4
const SOCK_DIAG_BY_FAMILY = 20
const IPPROTO_TCP = 6
const TCP_LISTEN = 10
/** `struct inet_diag_sockid`, and the offsets of its local port and address in `struct inet_diag_msg`. */
const SOCKET_ID_BYTES = 48
const PORT_AT = 4
const ADDRESS_AT = 8

/** TCP and UDP, in this thread's network namespace. Reads /proc for TCP too if the kernel lacks CONFIG_INET_DIAG. */
export function listeningPorts(): ListeningPort[] {
  const tcp = nullOnErrno(["EPROTONOSUPPORT", "ENOENT"], listTcp) ?? readListeningSockets("tcp")
  return [...tcp, ...readListeningSockets("udp")]
}

function listTcp(): ListeningPort[] {
  using socket = NetlinkSocket.open({ family: NETLINK_SOCK_DIAG, describe: () => "list listening sockets" })
  return [AF_INET, AF_INET6].flatMap((family) =>
    socket.dump(SOCK_DIAG_BY_FAMILY, SOCK_DIAG_BY_FAMILY, (writer) => putRequest(writer, family), decode),
  )
}

/** `struct inet_diag_req_v2`. */
function putRequest(writer: MessageWriter, family: number): void {
  writer.u8(family)
  writer.u8(IPPROTO_TCP)
  writer.u16(0)
  writer.u32(1 << TCP_LISTEN)
  for (let at = 0; at < SOCKET_ID_BYTES; at += 4) writer.u32(0)
}

function decode({ bytes, view, start }: ReceivedMessage): ListeningPort {
  const address = bytes.subarray(start + ADDRESS_AT, start + ADDRESS_AT + (bytes[start] === AF_INET ? 4 : 16))
  return { protocol: "tcp", address: listeningAddress(Buffer.from(address)), port: view.getUint16(start + PORT_AT) }
}
