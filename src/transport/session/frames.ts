/**
 * Framing of the byte stream between two nodes:
 *
 *     u32 length of what follows (big endian) | u8 type, 0x80 added when the body holds bytes | u32 id | body
 *
 * The id assigns an answer to its call and a message to its subscription; it is 0 in frames about the connection
 * itself. In a post it is the kind of the post, and the body is raw bytes. The decoder accepts the stream in pieces of
 * any size and throws at the first malformed frame.
 */
import { getUint32, setUint32 } from "../../base/bytes.ts"
import { OvlError } from "../../base/errors.ts"
import { decodeBody, encodeBody } from "./frame-body.ts"

/**
 * Incremented when the meaning of frames changes. The greeting carries the newest and the oldest version that a node
 * understands, so that adjacent versions can communicate while a cluster is upgraded node by node.
 */
export const PROTOCOL_VERSION = 2
export const PROTOCOL_VERSION_MIN = 2

export const FrameType = {
  /** The first frame of the connecting side, with its protocol versions and the expected cluster. */
  hello: 1,
  /** Sent by the listening side to accept the greeting. */
  welcome: 2,
  /** Sent by either side to close the connection, with the reason. */
  close: 3,
  /**
   * Sent by either side when it has sent nothing else for a while. An id other than 0 is the interval in milliseconds
   * that the connecting side uses from now on, and requests from the listening side.
   */
  keepAlive: 4,
  call: 5,
  answer: 6,
  failure: 7,
  subscribe: 8,
  message: 9,
  end: 10,
  unsubscribe: 11,
  /** Sent by the connecting side: bytes that get no response. */
  post: 12,
} as const
export type FrameType = (typeof FrameType)[keyof typeof FrameType]

export interface Frame {
  type: FrameType
  id: number
  /** The decoded body. In a post it is a `Uint8Array` that is a view of the receive buffer, not a copy. */
  body: unknown
  /** Size of the encoded frame, which counts against memory limits. */
  length: number
}

const LENGTH_BYTES = 4
export const FRAME_HEAD_BYTES = 9
const HAS_BYTES = 0x80
const LAST_TYPE = Math.max(...Object.values(FrameType))

/** Encodes one frame. Throws `frame_too_large` (kind too_large) when it exceeds `maxBytes`. */
export function encodeFrame(type: FrameType, id: number, value: unknown, maxBytes: number): Uint8Array {
  if (type === FrameType.post && value instanceof Uint8Array) return assemble(type, id, [value], maxBytes)
  const { parts, hasBytes } = encodeBody(value)
  return assemble(hasBytes ? type | HAS_BYTES : type, id, parts, maxBytes)
}

function assemble(flaggedType: number, id: number, parts: Uint8Array[], maxBytes: number): Uint8Array {
  const length = parts.reduce((sum, part) => sum + part.length, FRAME_HEAD_BYTES)
  if (length > maxBytes) throw tooLarge(length, maxBytes)
  const frame = new Uint8Array(length)
  setUint32(frame, 0, length - LENGTH_BYTES)
  frame[4] = flaggedType
  setUint32(frame, 5, id)
  let at = FRAME_HEAD_BYTES
  for (const part of parts) {
    frame.set(part, at)
    at += part.length
  }
  return frame
}

/** Reassembles frames from the pieces of a byte stream. Must not be used again after it has thrown. */
export class FrameDecoder {
  #pieces: Uint8Array[] = []
  #held = 0
  /** Bytes needed to complete the next frame, as far as known. */
  #needed = LENGTH_BYTES

  constructor(private readonly maxBytes: number) {}

  /** Returns the frames that this piece completes, in order. Throws `frame_too_large` or `frame_malformed`. */
  push(piece: Uint8Array): Frame[] {
    this.#pieces.push(piece)
    this.#held += piece.length
    if (this.#held < this.#needed) return []
    const bytes = this.#pieces.length === 1 ? piece : Buffer.concat(this.#pieces, this.#held)
    const frames: Frame[] = []
    let at = 0
    while (bytes.length - at >= LENGTH_BYTES) {
      const total = LENGTH_BYTES + this.#lengthAt(bytes, at)
      if (bytes.length - at < total) break
      frames.push(decodeFrame(bytes.subarray(at, at + total)))
      at += total
    }
    this.#keep(bytes.subarray(at))
    return frames
  }

  #lengthAt(bytes: Uint8Array, at: number): number {
    const length = getUint32(bytes, at)
    if (LENGTH_BYTES + length > this.maxBytes) throw tooLarge(LENGTH_BYTES + length, this.maxBytes)
    if (LENGTH_BYTES + length < FRAME_HEAD_BYTES) throw malformed("shorter than a frame header")
    return length
  }

  #keep(rest: Uint8Array): void {
    // Copy the bytes of the incomplete frame, so that a few bytes do not keep the whole receive buffer in memory;
    // `Buffer.slice` would not copy.
    this.#pieces = rest.length === 0 ? [] : [new Uint8Array(rest)]
    this.#held = rest.length
    this.#needed = LENGTH_BYTES
    if (rest.length >= LENGTH_BYTES) this.#needed += getUint32(rest, 0)
  }
}

function decodeFrame(bytes: Uint8Array): Frame {
  const flagged = bytes[4]!
  const type = flagged & ~HAS_BYTES
  if (type < 1 || type > LAST_TYPE) throw malformed(`unknown frame type ${type}`)
  try {
    const content = bytes.subarray(FRAME_HEAD_BYTES)
    const body = type === FrameType.post ? content : decodeBody(content, (flagged & HAS_BYTES) !== 0)
    return { type: type as FrameType, id: getUint32(bytes, 5), body, length: bytes.length }
  } catch (cause) {
    throw malformed(cause instanceof OvlError ? cause.message : "malformed body", cause)
  }
}

function tooLarge(length: number, maxBytes: number): OvlError {
  return new OvlError("frame_too_large", `message between nodes: ${length} bytes exceed the limit of ${maxBytes}`, {
    hint: "send less data in one request",
  })
}

function malformed(why: string, cause?: unknown): OvlError {
  return new OvlError("frame_malformed", `message between nodes: cannot be decoded: ${why}`, {
    hint: "check whether a program other than ovl connects to this port",
    cause,
  })
}
