/** Lets the event loop wait for descriptors that this program reads itself. */
import { close, epollCreate, epollWatch } from "./libc.ts"

/**
 * Calls `wake` once, in a later turn, when one of the descriptors is readable. Nothing is read from them. The returned
 * function cancels the wait.
 */
export function whenReadable(fds: readonly number[], wake: () => void): () => void {
  const epoll = epollCreate()
  try {
    for (const fd of fds) epollWatch(epoll, fd)
  } catch (error) {
    close(epoll)
    throw error
  }
  return closeWhenReadable(epoll, wake)
}

/** As `whenReadable`, for a descriptor that is no socket. It is closed when it becomes readable or the wait is cancelled. */
export function closeWhenReadable(fd: number, wake: () => void): () => void {
  let waiting = true
  const end = () => {
    if (!waiting) return
    waiting = false
    wake()
  }
  // Bun tries to receive from the descriptor, which fails with ENOTSOCK, and closes the "socket": that is the event.
  const handlers = { data: end, close: end, error: end }
  const connecting = Bun.connect({ fd, socket: handlers } as unknown as Parameters<typeof Bun.connect>[0])
  connecting.catch(end)
  return () => {
    waiting = false
    connecting.then(
      (socket) => socket.terminate(),
      () => {},
    )
  }
}
