/**
 * Encoding of a frame's body: JSON, which is the store's own format and the fastest in this runtime, extended by byte
 * arrays. A body without byte arrays is plain JSON. A body with byte arrays (KV values, snapshot pieces) has a flag in
 * the frame header, and the raw bytes follow the JSON:
 *
 *     u32 length of the JSON (big endian) | JSON | the bytes of the first `Uint8Array`, of the second, ...
 *
 * In the JSON, `{"$bytes": length}` replaces each byte array; the arrays follow in the order of these placeholders.
 */
import { withinJsonLimits } from "../../base/json.ts"

/** The limit on the values of a frame. The largest frame reaches it with one value in every eight bytes. */
export const FRAME_VALUES_MAX = 2_097_152
const BYTES = "$bytes"
/** The key that wraps, and so escapes, a caller's object that itself has the key `$bytes` or `$object`. */
const OBJECT = "$object"
const LENGTH_BYTES = 4

export interface Body {
  /** The encoded body, in consecutive parts. */
  parts: Uint8Array[]
  /** The `hasBytes` argument with which `decodeBody` must be called. */
  hasBytes: boolean
}

const encoder = new TextEncoder()
const decoder = new TextDecoder("utf-8", { fatal: true })

/** Encodes a JSON value that may contain byte arrays. `undefined` is an empty body. Throws on a cycle or a bigint. */
export function encodeBody(value: unknown): Body {
  if (!containsBytes(value)) {
    const text = JSON.stringify(value)
    return { parts: text === undefined ? [] : [encoder.encode(text)], hasBytes: false }
  }
  const found: Uint8Array[] = []
  const text = encoder.encode(JSON.stringify(extractBytes(value, "", found)))
  const length = new Uint8Array(LENGTH_BYTES)
  new DataView(length.buffer).setUint32(0, text.length)
  return { parts: [length, text, ...found], hasBytes: true }
}

/**
 * Decodes a body. Byte arrays are copied unless they are most of their frame. Throws a SyntaxError, TypeError or
 * RangeError when the body is malformed. It also has the errors of `withinJsonLimits`.
 */
export function decodeBody(bytes: Uint8Array, hasBytes: boolean): unknown {
  if (!hasBytes) return bytes.length === 0 ? undefined : parse(bytes)
  if (bytes.length < LENGTH_BYTES) throw new TypeError("body with bytes: too short")
  const end = LENGTH_BYTES + new DataView(bytes.buffer, bytes.byteOffset).getUint32(0)
  if (end > bytes.length) throw new TypeError("body with bytes: its JSON is truncated")
  const rest = new BinaryParts(bytes.subarray(end))
  const value = restoreBytes(parse(bytes.subarray(LENGTH_BYTES, end)), rest)
  rest.end()
  return value
}

/** Only a text that is long enough to have too many values is checked, so that usual frames are read once. */
function parse(bytes: Uint8Array): unknown {
  const text = decoder.decode(bytes)
  return JSON.parse(text.length > FRAME_VALUES_MAX ? withinJsonLimits(text, FRAME_VALUES_MAX) : text)
}

function containsBytes(value: unknown): boolean {
  if (typeof value !== "object" || value === null) return false
  if (value instanceof Uint8Array) return true
  if (Array.isArray(value)) return value.some(containsBytes)
  for (const key in value) {
    if (containsBytes((value as Record<string, unknown>)[key])) return true
  }
  return false
}

function extractBytes(value: unknown, key: string, found: Uint8Array[]): unknown {
  if (value instanceof Uint8Array) {
    found.push(value)
    return { [BYTES]: value.length }
  }
  if (typeof value !== "object" || value === null) return value
  if (Array.isArray(value)) return value.map((item, index) => extractBytes(item, String(index), found))
  if ("toJSON" in value && typeof value.toJSON === "function") return extractBytes(value.toJSON(key), key, found)
  // The object has no prototype, so that `__proto__` is an ordinary key.
  const result: Record<string, unknown> = Object.create(null)
  for (const [name, item] of Object.entries(value)) result[name] = extractBytes(item, name, found)
  return BYTES in result || OBJECT in result ? { [OBJECT]: result } : result
}

function restoreBytes(value: unknown, rest: BinaryParts): unknown {
  if (typeof value !== "object" || value === null) return value
  if (Array.isArray(value)) return value.map((item) => restoreBytes(item, rest))
  const record = value as Record<string, unknown>
  if (Object.hasOwn(record, BYTES)) return rest.take(record[BYTES])
  if (Object.hasOwn(record, OBJECT)) return restoreEach(record[OBJECT], rest)
  return restoreEach(record, rest)
}

function restoreEach(value: unknown, rest: BinaryParts): unknown {
  if (typeof value !== "object" || value === null)
    throw new TypeError("body with bytes: an escaped value is not an object")
  const record = value as Record<string, unknown>
  for (const key of Object.keys(record)) record[key] = restoreBytes(record[key], rest)
  return record
}

/** The bytes after the JSON. The placeholders must consume exactly all of them. */
class BinaryParts {
  constructor(private bytes: Uint8Array) {}

  take(length: unknown): Uint8Array {
    if (!Number.isInteger(length) || Number(length) < 0 || Number(length) > this.bytes.length) {
      throw new TypeError("body with bytes: a byte array exceeds the body")
    }
    const part = this.bytes.subarray(0, Number(length))
    this.bytes = this.bytes.subarray(Number(length))
    // Copy a small value, so that it does not keep the whole frame in memory; `Buffer.slice` would not copy.
    return part.length * 2 > part.buffer.byteLength
      ? new Uint8Array(part.buffer, part.byteOffset, part.length)
      : new Uint8Array(part)
  }

  end(): void {
    if (this.bytes.length > 0) throw new TypeError("body with bytes: unused bytes at the end")
  }
}
