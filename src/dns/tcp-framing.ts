/** DNS over TCP: each message has a length prefix of two bytes (RFC 1035 4.2.2). */
import { TCP_MESSAGE_MAX_BYTES } from "./answer.ts"

export function withLengthPrefix(message: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(message.length + 2)
  bytes[0] = message.length >> 8
  bytes[1] = message.length & 255
  bytes.set(message, 2)
  return bytes
}

/** Splits a stream into messages of at most `maxBytes`. */
export class TcpMessageReader {
  #pending = new Uint8Array(0)

  constructor(private readonly maxBytes: number = TCP_MESSAGE_MAX_BYTES) {}

  /**
   * Adds a piece of the stream, and returns the messages that are now complete. Returns null if a message is too long;
   * the caller must then close the connection.
   */
  take(piece: Uint8Array): Uint8Array[] | null {
    const bytes = this.#pending.length === 0 ? piece : Buffer.concat([this.#pending, piece])
    const messages: Uint8Array[] = []
    let at = 0
    while (at + 2 <= bytes.length) {
      const length = (bytes[at]! << 8) | bytes[at + 1]!
      if (length > this.maxBytes) return null
      if (at + 2 + length > bytes.length) break
      messages.push(new Uint8Array(bytes.subarray(at + 2, at + 2 + length)))
      at += 2 + length
    }
    this.#pending = new Uint8Array(bytes.subarray(at))
    return messages
  }
}
