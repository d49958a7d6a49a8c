/**
 * The socket interface that `link.ts`, `route.ts` and the other object modules use; `socket.ts` and `batch.ts`
 * implement it.
 */
import type { MessageWriter, ReceivedMessage } from "./message.ts"

/** Where a request goes: a `NetlinkSocket` sends it at once, a `Batch` keeps it for its next `send`. */
export interface RequestTarget {
  /** Starts a request of an RTM_* type; NLM_F_REQUEST is added. The fixed header comes next. */
  begin(type: number, flags: number): MessageWriter
  /** Ends the request. A socket sends it, and throws `NetlinkError` if the kernel refuses. */
  end(): void
}

/** A socket that objects are read from. */
export interface QuerySocket {
  /** The descriptor, for requests by ioctl(2). */
  readonly fd: number
  /** Requests one object. Throws `NetlinkError` if it does not exist. */
  get<T>(type: number, build: (writer: MessageWriter) => void, decode: (message: ReceivedMessage) => T): T
  /** Lists objects; `answer` is the message type of one, and `decode` returns null for those to leave out. */
  dump<T>(
    type: number,
    answer: number,
    build: (writer: MessageWriter) => void,
    decode: (message: ReceivedMessage) => T | null,
  ): T[]
}
