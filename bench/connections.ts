/**
 * New TCP connections per second. One thread opens, accepts and resets each, and the kernel carries its packets within
 * these calls, so the rate is the kernel's cost of the whole path.
 */
import { dlopen } from "bun:ffi"
import { check } from "../src/linux/ffi.ts"
import { close, closeAfter } from "../src/linux/libc.ts"
import { withNamespace } from "../src/linux/namespaces.ts"
import { bind, openSocket, recv, SOL_SOCKET, send, setsockopt, socket } from "../src/linux/net/sockets.ts"
import type { Row } from "./benchmark.ts"
import { grouped } from "./figures.ts"
import { pairedRow } from "./rows.ts"
import { inTurn } from "./turns.ts"

const ROUNDS = { rounds: 61, warmUp: 2 }
const CONNECTIONS_PER_ROUND = 500
/** The port on which the receiver listens. */
export const ACCEPTING_PORT = 80

const TCP = { family: 2, type: 1, protocol: 0 }
const UDP = { ...TCP, type: 2 }
const DATAGRAM_BYTES_MAX = 1_500
const TCP_LEVEL = 6
const TCP_NODELAY = 1
const MSG_WAITALL = 0x100
const SO_REUSEADDR = 2
const SO_LINGER = 13
const SO_RCVTIMEO = 20
const SO_SNDTIMEO = 21
/** `struct linger` with a time of 0: `close` resets the connection, which leaves no socket in TIME_WAIT. */
const RESET = new Uint8Array(Int32Array.of(1, 0).buffer)
/** `struct timeval`: the limit of `connect` and `accept`. */
const TIMEOUT = new Uint8Array(BigInt64Array.of(10n, 0n).buffer)

const { listen, accept, connect } = dlopen("libc.so.6", {
  listen: { args: ["i32", "i32"], returns: "i32" },
  accept: { args: ["i32", "ptr", "ptr"], returns: "i32" },
  connect: { args: ["i32", "ptr", "u32"], returns: "i32" },
}).symbols

export interface ConnectionPath {
  /** Network namespaces, as paths for this process. */
  sender: string
  receiver: string
  /** The sender's destination. */
  to: string
  port: number
}

/** Measures both paths in turn; `name` is that of the reference. */
export async function connectionsRow(
  what: string,
  name: string,
  ovl: ConnectionPath,
  reference: ConnectionPath,
): Promise<Row> {
  const pairs = await inTurn(
    ROUNDS,
    () => connectionRate(ovl),
    () => connectionRate(reference),
  )
  return pairedRow(`${what}, in runs of ${grouped(CONNECTIONS_PER_ROUND)}`, "/s", name, pairs)
}

export function connectionRate({ sender, receiver, to, port }: ConnectionPath, count = CONNECTIONS_PER_ROUND): number {
  const destination = socketAddress(to, port)
  return closeAfter(listenIn(receiver), (listener) =>
    withNamespace(sender, () => {
      const start = performance.now()
      for (let n = 0; n < count; n++) connectOnce(destination, listener)
      return (count * 1_000) / (performance.now() - start)
    }),
  )
}

/** Sends one datagram, and returns the answer with the time of the round trip. */
export function exchangeDatagram({ sender, to, port }: Omit<ConnectionPath, "receiver">, data: Uint8Array) {
  const destination = socketAddress(to, port)
  const answer = new Uint8Array(DATAGRAM_BYTES_MAX)
  const opened = withNamespace(sender, () => socket(UDP.family, UDP.type, UDP.protocol))
  return closeAfter(opened, (fd) => {
    setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, TIMEOUT)
    check(connect(fd, destination, destination.length), "connect")
    const start = performance.now()
    send(fd, data, data.length)
    if (recv(fd, answer) <= 0) throw new Error("the datagram got no answer")
    return { answer, ms: performance.now() - start }
  })
}

/** Both ends of one open connection. */
export class OpenConnection {
  readonly #ends: [client: number, server: number]

  constructor({ sender, receiver, to, port }: ConnectionPath) {
    const destination = socketAddress(to, port)
    this.#ends = closeAfter(listenIn(receiver), (listener) => {
      const client = withNamespace(sender, () => socket(TCP.family, TCP.type, TCP.protocol))
      check(connect(client, destination, destination.length), "connect")
      return [client, check(accept(listener, null, null), "accept")]
    })
    for (const end of this.#ends) {
      setsockopt(end, TCP_LEVEL, TCP_NODELAY, 1)
      for (const limit of [SO_RCVTIMEO, SO_SNDTIMEO]) setsockopt(end, SOL_SOCKET, limit, TIMEOUT)
    }
  }

  /** From the client to the server, or back. The socket's buffer must hold all of it. */
  transfer(data: Uint8Array, isReply = false): void {
    const [from, to] = isReply ? this.#ends.toReversed() : this.#ends
    send(from!, data, data.length)
    if (recv(to!, data, MSG_WAITALL) !== data.length) throw new Error("the data did not arrive")
  }

  [Symbol.dispose](): void {
    for (const end of this.#ends) close(end)
  }
}

function listenIn(namespace: string): number {
  return openSocket({ ...TCP, namespace }, (fd) => {
    setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, 1)
    setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, TIMEOUT)
    bind(fd, socketAddress("0.0.0.0", ACCEPTING_PORT))
    check(listen(fd, 1), "listen")
    return fd
  })
}

function connectOnce(destination: Buffer, listener: number): void {
  const accepted = closeAfter(socket(TCP.family, TCP.type, TCP.protocol), (fd) => {
    setsockopt(fd, SOL_SOCKET, SO_LINGER, RESET)
    setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, TIMEOUT)
    check(connect(fd, destination, destination.length), "connect")
    return check(accept(listener, null, null), "accept")
  })
  close(accepted)
}

/** `struct sockaddr_in`. */
function socketAddress(address: string, port: number): Buffer {
  const bytes = Buffer.alloc(16)
  bytes.writeUInt16LE(TCP.family, 0)
  bytes.writeUInt16BE(port, 2)
  bytes.set(address.split(".").map(Number), 4)
  return bytes
}
