/** Lets the event loop wait for descriptors that this program reads itself. */
import { close, epollCreate, epollWatch } from "./libc.ts"

/**
 * Calls `wake` once, in a later turn, when one of the descriptors is readable. Nothing is read from them. The returned
 * function cancels the wait. `events` of `poll` replace readability.
 */
export function whenReadable(fds: readonly number[], wake: () => void, events?: number): () => void {
  const epoll = epollCreate()
  try {
    for (const fd of fds) epollWatch(epoll, fd, events)
  } catch (error) {
    close(epoll)
    throw error
  }
  return closeWhenReadable(epoll, wake)
}

/** As `whenReadable`, for a descriptor that is not a socket. It is closed when it becomes readable or the wait is cancelled. */
export function closeWhenReadable(fd: number, wake: () => void): () => void {
  // Bun tries to receive from the descriptor, which fails with ENOTSOCK, and closes the "socket": that is the event.
  return readDatagrams(fd, { onDatagram: () => {}, onFailed: () => wake() }).close
}

// Reads a socket of any family on the event loop.

export interface DatagramHandlers {
  /** The bytes are valid during the call only. */
  onDatagram: (bytes: Uint8Array) => void
  /** The socket has failed and receives nothing more. */
  onFailed: (error: unknown) => void
}

export interface DatagramReader {
  /** Closes the descriptor. Closing twice is allowed. */
  close(): void
}

/** Takes over `fd`, a non-blocking socket. */
export function readDatagrams(fd: number, { onDatagram, onFailed }: DatagramHandlers): DatagramReader {
  let closed = false
  const end = (error: unknown) => {
    if (closed) return
    closed = true
    onFailed(error)
  }
  const handlers = {
    data: (_socket: unknown, bytes: Uint8Array) => {
      if (!closed) onDatagram(bytes)
    },
    close: (_socket: unknown, error?: Error) => end(error ?? new Error("the socket was closed")),
    error: (_socket: unknown, error: Error) => end(error),
  }
  const connecting = Bun.connect({ fd, socket: handlers } as unknown as Parameters<typeof Bun.connect>[0])
  connecting.catch(end)
  return {
    close: () => {
      closed = true
      connecting.then(
        (each) => each.terminate(),
        () => {},
      )
    },
  }
}
