/**
 * A DNS listener for UDP and TCP. Its sockets are created in a given namespace, such as a network's hidden namespace
 * for the gateway address, and served by this process's event loop.
 */
import { aligned, type Clock, Timer } from "../../base/clock.ts"
import { tryOr } from "../../base/errors.ts"
import { LISTENER_LEASE_MS, LISTENER_RENEWAL_MS } from "../../base/limits.ts"
import type { DnsTransport } from "../../dns/answer.ts"
import { withLengthPrefix, TcpMessageReader } from "../../dns/tcp-framing.ts"
import { withNamespace } from "../../linux/namespaces.ts"
import { forceReceiveBuffer, widenBacklog } from "../../linux/net/sockets.ts"
import { DNS_PORT, QUERIES_PER_SECOND_MAX } from "../../model/dns/queries.ts"

export const RATE_WINDOW_MS = 1_000
/**
 * The kernel doubles this size and counts about a kilobyte for a query, so the UDP socket holds three seconds of one
 * client's highest rate. Only waiting queries take memory.
 */
const RECEIVE_BUFFER_BYTES = 8 * 1_048_576
/** The most client addresses that are answered within one window. */
const CLIENTS_PER_WINDOW_MAX = 4_096
/** The most TCP connections in all. The next constant limits the connections from one address. */
const CONNECTIONS_MAX = 256
export const CONNECTIONS_PER_CLIENT_MAX = 32
/** Idle TCP connections are closed (RFC 7766, 6.2.3). */
const CONNECTION_IDLE_S = 5
/** The limits of one TCP connection: a query's length, the unanswered queries, and the bytes of unread answers. */
const QUERY_MAX_BYTES = 4_096
const CONNECTION_QUERIES_MAX = 64
const CONNECTION_BACKLOG_MAX_BYTES = 262_144

/** The datagram that a listener sends to itself to renew its lease in the firewall (see `leaseTable`). */
const RENEWAL = Uint8Array.of(0)

/** Answers a query from `address`; `reply` is called at most once. */
export type AnswerQuery = (
  address: string,
  message: Uint8Array,
  transport: DnsTransport,
  reply: (message: Uint8Array) => void,
) => void

interface Connection {
  address: string
  unframer: TcpMessageReader
  /** The number of queries that have no answer yet. */
  open: number
  /** Answers that the client has not read yet. */
  backlog: Uint8Array
}

type TcpSocket = Bun.Socket<Connection>

export interface DnsListenerOptions {
  netns: string
  address: string
  /** The UDP and TCP port. The default is 53. */
  port?: number
  answer: AnswerQuery
  clock: Clock
}

export interface DnsListener {
  /**
   * Renews the listener's lease now, and regularly until `close`. While the lease lasts, the firewall makes clients
   * wait for a restarting listener (see `leaseTable`). `onLapsed` is called after a renewal that came too late.
   */
  holdLease: (onLapsed?: () => void) => void
  close: () => void
}

/** Opens a DNS listener for a network. `gateways` lists all addresses on which the network has a listener. */
export type OpenDnsListener = (
  options: DnsListenerOptions & { gateways: readonly string[] },
) => Promise<{ close: () => void }>

/** Opens the UDP and TCP sockets. Throws the system's error, for example when the address does not exist yet. */
export async function openDnsListener(options: DnsListenerOptions): Promise<DnsListener> {
  const { netns, address, port = DNS_PORT, answer, clock } = options
  const limit = new RateLimit(clock)
  const connections = new Connections(answer, limit)
  // Bind both sockets before the first await, while this thread is in the namespace; the promise only delivers the
  // handle.
  const opened = withNamespace(netns, () => {
    const tcp = Bun.listen<Connection>({ hostname: address, port, socket: connections.handlers })
    try {
      const udp = Bun.udpSocket({
        hostname: address,
        port,
        binaryType: "uint8array",
        socket: {
          data: (socket, message, fromPort, from) => {
            if ((from === address && fromPort === port) || !limit.admits(from)) return
            // Errors are ignored: a firewall in the namespace may refuse the reply, and the socket may be closed by
            // then.
            answer(from, message, "udp", (reply) => void tryOr(false, () => socket.send(reply, fromPort, from)))
          },
          error: () => {},
        },
      })
      return { tcp, udp }
    } catch (error) {
      tcp.stop(true)
      throw error
    }
  })
  const udp = await opened.udp.catch((error) => {
    opened.tcp.stop(true)
    throw error
  })
  forceReceiveBuffer(descriptorOf(udp), RECEIVE_BUFFER_BYTES)
  widenBacklog(descriptorOf(opened.tcp))
  const renewal = new LeaseRenewal(clock, () => udp.send(RENEWAL, port, address))
  return {
    holdLease: (onLapsed = () => {}) => renewal.start(onLapsed),
    close: () => {
      if (renewal.timer.isClosed) return
      renewal.timer.close()
      udp.close()
      opened.tcp.stop(true)
      connections.close()
    },
  }
}

/** Bun's types lack the descriptor of these sockets. */
function descriptorOf(socket: object): number {
  return (socket as { fd: number }).fd
}

/**
 * Renews a listener's lease regularly. All listeners renew at the same moments, so that hundreds wake the daemon once.
 */
class LeaseRenewal {
  readonly timer: Timer
  #onLapsed = () => {}
  #renewedAt = 0

  constructor(
    private readonly clock: Clock,
    private readonly send: () => void,
  ) {
    this.timer = new Timer(clock, () => {
      const hasLapsed = clock.monotonic() - this.#renewedAt >= LISTENER_LEASE_MS
      this.#renew()
      if (hasLapsed) this.#onLapsed()
    })
  }

  start(onLapsed: () => void): void {
    this.#onLapsed = onLapsed
    this.#renew()
  }

  #renew(): void {
    this.#renewedAt = this.clock.monotonic()
    // Errors are ignored, because a firewall in the namespace may refuse the datagram.
    tryOr(undefined, this.send)
    this.timer.set(aligned(this.clock, LISTENER_RENEWAL_MS))
  }
}

/** Limits queries per client address and window, so that one client cannot occupy the daemon. */
class RateLimit {
  readonly #counts = new Map<string, number>()
  #until = 0

  constructor(private readonly clock: Clock) {}

  admits(address: string): boolean {
    const now = this.clock.monotonic()
    if (now >= this.#until) {
      this.#until = now + RATE_WINDOW_MS
      this.#counts.clear()
    }
    const count = (this.#counts.get(address) ?? 0) + 1
    if (count === 1 && this.#counts.size >= CLIENTS_PER_WINDOW_MAX) return false
    this.#counts.set(address, count)
    return count <= QUERIES_PER_SECOND_MAX
  }
}

/**
 * Serves the TCP connections. Clients that send too many queries, do not read answers, or are idle are disconnected.
 */
class Connections {
  readonly #all = new Set<TcpSocket>()

  constructor(
    private readonly answer: AnswerQuery,
    private readonly limit: RateLimit,
  ) {}

  readonly handlers: Bun.SocketHandler<Connection> = {
    open: (socket) => this.#opened(socket),
    data: (socket, data) => this.#received(socket, data),
    drain: (socket) => this.#flush(socket),
    timeout: (socket) => void socket.terminate(),
    close: (socket) => void this.#all.delete(socket),
    error: (socket) => void socket.terminate(),
  }

  close(): void {
    for (const socket of this.#all) socket.terminate()
    this.#all.clear()
  }

  #opened(socket: TcpSocket): void {
    const address = socket.remoteAddress
    socket.data = { address, unframer: new TcpMessageReader(QUERY_MAX_BYTES), open: 0, backlog: new Uint8Array(0) }
    let same = 0
    for (const { data } of this.#all) if (data.address === address) same++
    if (this.#all.size >= CONNECTIONS_MAX || same >= CONNECTIONS_PER_CLIENT_MAX) return void socket.terminate()
    this.#all.add(socket)
    socket.timeout(CONNECTION_IDLE_S)
  }

  #received(socket: TcpSocket, piece: Uint8Array): void {
    const connection = socket.data
    const messages = connection.unframer.take(piece)
    if (messages === null) return void socket.terminate()
    // Only complete queries reset the idle timeout: a client that sends single bytes must not keep the connection.
    if (messages.length > 0) socket.timeout(CONNECTION_IDLE_S)
    for (const message of messages) {
      if (connection.open >= CONNECTION_QUERIES_MAX || !this.limit.admits(connection.address))
        return void socket.terminate()
      connection.open++
      this.answer(connection.address, message, "tcp", (reply) => {
        connection.open--
        this.#send(socket, withLengthPrefix(reply))
      })
    }
  }

  #send(socket: TcpSocket, bytes: Uint8Array): void {
    if (!this.#all.has(socket)) return
    const { data } = socket
    if (data.backlog.length + bytes.length > CONNECTION_BACKLOG_MAX_BYTES) return void socket.terminate()
    data.backlog = data.backlog.length === 0 ? bytes : Buffer.concat([data.backlog, bytes])
    this.#flush(socket)
  }

  #flush(socket: TcpSocket): void {
    const { data } = socket
    if (data.backlog.length === 0) return
    const written = socket.write(data.backlog)
    if (written < 0) return void socket.terminate()
    data.backlog = data.backlog.subarray(written)
  }
}
