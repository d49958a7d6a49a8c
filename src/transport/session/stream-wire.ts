/** A byte stream inside a connection between nodes, over which a session of its own can run. */
import type { OvlError } from "../../base/errors.ts"
import type { PeerConnection, Publisher } from "../peer.ts"
import type { Wire } from "./channel.ts"
import { protocolViolation } from "./session-errors.ts"

/** The connecting side subscribes to it and posts its bytes; the listening side publishes its own. */
export const STREAM_METHOD = "servers/stream"
export const STREAM_POST_KIND = 3

/** A write may be larger than a frame. */
const PIECE_MAX_BYTES = 1_048_576
/** What may arrive before the stream has a reader: a greeting, and keep-alives. */
const EARLY_MAX_BYTES = 65_536

export interface Stream {
  wire: Wire
  /** Passes on what the other side has sent. */
  receive(bytes: Uint8Array): void
}

/** The stream takes over the connection, and closes it at its end. */
export function openStream(connection: PeerConnection, params: unknown, address: string): Wire {
  let onWritten = () => {}
  connection.onDrain(() => onWritten())
  const { wire, receive, gone } = streamOver(address, {
    send: (bytes, callback) => {
      onWritten = callback
      connection.post(STREAM_POST_KIND, bytes)
    },
    pendingBytes: () => connection.pendingBytes(),
    end: () => connection.close(),
  })
  const onMessage = (bytes: unknown) =>
    bytes instanceof Uint8Array ? receive(bytes) : gone(protocolViolation("a stream carries only bytes"))
  connection.subscribe(STREAM_METHOD, params, onMessage, gone)
  return wire
}

/** The queue of the subscriber's connection bounds what is written. */
export function acceptStream(publisher: Publisher, address: string): Stream {
  const stream = streamOver(address, {
    send: (bytes, onWritten) => {
      publisher.send(bytes)
      setImmediate(onWritten)
    },
    pendingBytes: () => 0,
    end: () => publisher.end(),
  })
  publisher.onClose(stream.gone)
  return stream
}

/** Each stream receives what the other one sends, and ends with it. */
export function splice(a: Wire, b: Wire): void {
  const copy = (from: Wire, to: Wire) => from.attach((bytes) => to.write(bytes, () => {}), to.end)
  copy(a, b)
  copy(b, a)
}

interface Carrier {
  send(bytes: Uint8Array, onWritten: () => void): void
  pendingBytes(): number
  end(): void
}

function streamOver(address: string, carrier: Carrier): Stream & { gone(error?: OvlError): void } {
  let reader: { onBytes(bytes: Uint8Array): void; onGone(error?: OvlError): void } | null = null
  let ended: { error?: OvlError } | null = null
  let early = Buffer.alloc(0)
  const gone = (error?: OvlError) => {
    if (ended) return
    ended = { error }
    carrier.end()
    // As with a socket, the reader is not called from within its own `end`.
    const current = reader
    queueMicrotask(() => current?.onGone(error))
  }
  const wire: Wire = {
    address,
    write: (bytes, onWritten) => {
      for (let at = 0; at < bytes.length && !ended; at += PIECE_MAX_BYTES)
        carrier.send(bytes.subarray(at, at + PIECE_MAX_BYTES), onWritten)
    },
    pendingBytes: carrier.pendingBytes,
    end: () => gone(),
    destroy: () => gone(),
    soon: (callback) => setImmediate(callback),
    attach: (onBytes, onGone) => {
      if (ended) return onGone(ended.error)
      queueMicrotask(() => early.length > 0 && onBytes(early))
      reader = { onBytes, onGone }
    },
  }
  const receive = (bytes: Uint8Array) => {
    if (ended) return
    if (reader) return reader.onBytes(new Uint8Array(bytes))
    early = Buffer.concat([early, bytes])
    if (early.length > EARLY_MAX_BYTES) gone(protocolViolation("too many bytes before the stream was opened"))
  }
  return { wire, receive, gone }
}
