/**
 * A TCP connection from any namespace. Bun's own client does not promise to create its socket before it returns, and
 * cannot be cancelled while it connects.
 */
import { errnoName, LinuxError } from "../errno.ts"
import { lastErrno, libc } from "../ffi.ts"
import { AF_INET, AF_INET6, socketAddress } from "./ip-sockets.ts"
import { close, POLLIN, POLLOUT } from "../libc.ts"
import type { NamespaceRef } from "../namespaces.ts"
import { whenReadable } from "../runtime/readable.ts"
import { bind, openSocket, recv, send, SOCK_NONBLOCK } from "./sockets.ts"

const SOCK_STREAM = 1
const MSG_NOSIGNAL = 0x4000
const ETIMEDOUT = 110
const READ_MAX_BYTES = 4_096

/**
 * A non-blocking TCP client. Its methods throw `LinuxError`, with ETIMEDOUT if they would have to wait after `signal`
 * has been aborted.
 */
export class TcpClient {
  readonly #fd: number
  readonly #peer: Uint8Array
  readonly #anyAddress: Uint8Array

  /** `address` has four or sixteen bytes. Without `namespace`, the socket is in this thread's own. */
  constructor(address: Uint8Array, port: number, namespace?: NamespaceRef, setUp?: (fd: number) => void) {
    const family = address.length === 4 ? AF_INET : AF_INET6
    this.#peer = socketAddress(address, port)
    this.#anyAddress = socketAddress(new Uint8Array(address.length))
    this.#fd = openSocket({ family, type: SOCK_STREAM | SOCK_NONBLOCK, protocol: 0, namespace }, (fd) => {
      setUp?.(fd)
      return fd
    })
  }

  /**
   * Connects by repeating connect(2), which then reports the result of the first call. With a local peer, that result
   * is usually known at once.
   */
  async connect(signal: AbortSignal): Promise<void> {
    while (libc().calls.connect(this.#fd, this.#peer, this.#peer.length) < 0) {
      const errno = lastErrno()
      // EADDRNOTAVAIL means that a source address or a local port is missing. Without a port, bind throws EADDRINUSE.
      if (errnoName(errno) === "EADDRNOTAVAIL") bind(this.#fd, this.#anyAddress)
      if (errnoName(errno) === "EALREADY") await this.#wait(POLLOUT, signal)
      else if (errnoName(errno) !== "EINPROGRESS") throw new LinuxError("connect", errno)
    }
  }

  /** Writes without waiting. Use it only for a few kilobytes, which fit into the buffer of a new socket. */
  write(bytes: Uint8Array): void {
    send(this.#fd, bytes, bytes.length, MSG_NOSIGNAL)
  }

  /** Writes all bytes, waiting for room in the socket's buffer as needed. */
  async writeAll(bytes: Uint8Array, signal: AbortSignal): Promise<void> {
    for (let rest = bytes; rest.length > 0;) {
      const count = Number(libc().calls.send(this.#fd, rest, rest.length, MSG_NOSIGNAL))
      const errno = count < 0 ? lastErrno() : 0
      if (count >= 0) rest = rest.subarray(count)
      else if (errnoName(errno) === "EAGAIN") await this.#wait(POLLOUT, signal)
      else throw new LinuxError("send", errno)
    }
  }

  /** Waits for data and returns it. The result is empty at the end of the stream. */
  async read(signal: AbortSignal): Promise<Buffer> {
    const buffer = Buffer.allocUnsafe(READ_MAX_BYTES)
    for (;;) {
      const count = recv(this.#fd, buffer)
      if (count >= 0) return buffer.subarray(0, count)
      if (errnoName(-count) !== "EAGAIN") throw new LinuxError("recv", -count)
      await this.#wait(POLLIN, signal)
    }
  }

  /** Closes the socket. Call it once, when no other call is waiting. */
  close(): void {
    close(this.#fd)
  }

  /**
   * Waits for the events. An abort ends the wait without an error, so that the caller tries once more: after a stall of
   * this process, timers run before descriptors are read.
   */
  #wait(events: number, signal: AbortSignal): Promise<void> {
    if (signal.aborted) throw new LinuxError("poll", ETIMEDOUT)
    return new Promise((resolve) => {
      const wake = () => {
        cancel()
        signal.removeEventListener("abort", wake)
        resolve()
      }
      const cancel = whenReadable([this.#fd], wake, events)
      signal.addEventListener("abort", wake)
    })
  }
}
