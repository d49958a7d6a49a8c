/** Reads a socket of any family on the event loop. */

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
