/**
 * Sends a zone's query from a workload's namespace. Bun's sockets cannot be marked, and its TCP client does not promise
 * to create the socket before the thread has returned to the host's namespace.
 */
import type { DnsTransport } from "../../dns/answer.ts"
import { TcpMessageReader, withLengthPrefix } from "../../dns/tcp-framing.ts"
import { AF_INET, AF_INET6, socketAddress } from "../../linux/net/ip-sockets.ts"
import { readDatagrams } from "../../linux/runtime/readable.ts"
import {
  bind,
  connect,
  openSocket,
  send,
  setsockopt,
  SO_LINGER,
  SO_MARK,
  SOCK_DGRAM,
  SOCK_NONBLOCK,
  SOL_SOCKET,
} from "../../linux/net/sockets.ts"
import { TcpClient } from "../../linux/net/tcp-client.ts"
import { familyOf, ipBytes } from "../../model/addresses/ip.ts"
import { DNS_PORT, ZONE_QUERY_MARK } from "../../model/dns/queries.ts"
import { cancellable, type OnAnswer } from "./host-resolvers.ts"

/** The `struct linger` that ends a connection by a reset, so that no TIME_WAIT holds its port (socket(7)). */
const RESET_AT_CLOSE = new Uint8Array(Int32Array.of(1, 0).buffer)

export interface ZoneRequest {
  netns: string
  /** The source of the query. The kernel chooses an address that is null, and a port that is 0. */
  source: { address: string | null; port: number }
  server: string
  message: Uint8Array
  transport: DnsTransport
  /** The query of an attached host gets no mark, because the host's own rules and routes may give its bits a meaning. */
  isOfHost?: boolean
}

/** Sends one message, under the contract of `Upstreams.query`. */
export function askZoneServer(request: ZoneRequest, onAnswer: OnAnswer): () => void {
  return cancellable(onAnswer, async (answer) => (request.transport === "udp" ? askByUdp : askByTcp)(request, answer))
}

function askByUdp(request: ZoneRequest, answer: OnAnswer): () => void {
  const { server, message } = request
  const namespace = namespaceOf(request)
  const family = familyOf(server) === 4 ? AF_INET : AF_INET6
  return openSocket({ family, type: SOCK_DGRAM | SOCK_NONBLOCK, protocol: 0, namespace }, (fd) => {
    markAndBind(fd, request)
    connect(fd, socketAddress(ipBytes(server), DNS_PORT))
    send(fd, message, message.length)
    return readDatagrams(fd, { onDatagram: (bytes) => answer(new Uint8Array(bytes)), onFailed: () => answer(null) })
      .close
  })
}

function askByTcp(request: ZoneRequest, answer: OnAnswer): () => void {
  const client = new TcpClient(ipBytes(request.server), DNS_PORT, namespaceOf(request), (fd) => {
    markAndBind(fd, request)
    setsockopt(fd, SOL_SOCKET, SO_LINGER, RESET_AT_CLOSE)
  })
  const cancel = new AbortController()
  void exchange(client, request.message, cancel.signal)
    .finally(() => client.close())
    .then(answer, () => answer(null))
  return () => cancel.abort()
}

/** Resolves to the server's first message, or to null if the server closes the connection before. */
async function exchange(client: TcpClient, message: Uint8Array, signal: AbortSignal): Promise<Uint8Array | null> {
  await client.connect(signal)
  client.write(withLengthPrefix(message))
  const reader = new TcpMessageReader()
  for (;;) {
    const piece = await client.read(signal)
    if (piece.length === 0) return null
    const [response] = reader.take(piece) ?? []
    if (response) return response
  }
}

function namespaceOf({ netns, isOfHost }: ZoneRequest): string | undefined {
  return isOfHost ? undefined : netns
}

function markAndBind(fd: number, { source, server, isOfHost }: ZoneRequest): void {
  if (!isOfHost) setsockopt(fd, SOL_SOCKET, SO_MARK, ZONE_QUERY_MARK)
  const address = source.address ?? (familyOf(server) === 4 ? "0.0.0.0" : "::")
  bind(fd, socketAddress(ipBytes(address), source.port))
}
