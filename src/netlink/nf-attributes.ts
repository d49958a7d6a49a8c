import { assert } from "../base/assert.ts"
import { NLA_F_NESTED, NLA_TYPE_MASK } from "./constants.ts"

/** The size of `struct nlattr`, which has a length and a type. */
const ATTRIBUTE_HEADER_BYTES = 4
const ATTRIBUTE_MAX_BYTES = 0xffff

/**
 * An attribute to send, or attributes that are encoded already. A whole request is encoded into one buffer: a table has
 * hundreds of thousands of attributes, and a buffer for each would take most of the time of a write.
 */
export type Attribute =
  Uint8Array | { type: number; value: number | string | Uint8Array | readonly Attribute[]; valueBytes: number }

export function bytes(type: number, value: Uint8Array): Attribute {
  return { type, value, valueBytes: value.length }
}

/** A string with its terminating zero. */
export function text(type: number, value: string): Attribute {
  return { type, value, valueBytes: Buffer.byteLength(value) + 1 }
}

export function number(type: number, value: number): Attribute {
  return { type, value, valueBytes: 4 }
}

export function nested(type: number, attributes: readonly Attribute[]): Attribute {
  return { type: type | NLA_F_NESTED, value: attributes, valueBytes: encodedBytes(attributes) }
}

export function encodeAttributes(attributes: readonly Attribute[]): Buffer {
  const buffer = Buffer.alloc(encodedBytes(attributes))
  writeAttributes(buffer, 0, attributes)
  return buffer
}

export function encodedBytes(attributes: readonly Attribute[]): number {
  let sum = 0
  for (const each of attributes) sum += paddedBytes(each)
  return sum
}

function paddedBytes(attribute: Attribute): number {
  return attribute instanceof Uint8Array ? attribute.length : (ATTRIBUTE_HEADER_BYTES + attribute.valueBytes + 3) & ~3
}

/** Encodes attributes into `buffer`, which must be filled with zeroes. Returns the offset after the attributes. */
export function writeAttributes(buffer: Buffer, start: number, attributes: readonly Attribute[]): number {
  let at = start
  for (const attribute of attributes) {
    if (attribute instanceof Uint8Array) buffer.set(attribute, at)
    else {
      const { type, value, valueBytes } = attribute
      const length = ATTRIBUTE_HEADER_BYTES + valueBytes
      const valueAt = at + ATTRIBUTE_HEADER_BYTES
      assert(length <= ATTRIBUTE_MAX_BYTES, "netlink: an attribute is too long")
      buffer.writeUInt16LE(length, at)
      buffer.writeUInt16LE(type, at + 2)
      if (typeof value === "number") buffer.writeInt32BE(value | 0, valueAt)
      else if (typeof value === "string") buffer.write(value, valueAt)
      else if (value instanceof Uint8Array) buffer.set(value, valueAt)
      else writeAttributes(buffer, valueAt, value)
    }
    at += paddedBytes(attribute)
  }
  return at
}

/** The first attribute of this type. For thousands of objects it is several times faster than `attributesOf`. */
export function attributeOf(payload: Buffer, type: number): Buffer | undefined {
  for (let at = 0; at + ATTRIBUTE_HEADER_BYTES <= payload.length;) {
    const length = payload.readUInt16LE(at)
    if (length < ATTRIBUTE_HEADER_BYTES) break
    if ((payload.readUInt16LE(at + 2) & NLA_TYPE_MASK) === type)
      return payload.subarray(at + ATTRIBUTE_HEADER_BYTES, at + length)
    at += (length + 3) & ~3
  }
  return undefined
}

/** Returns the attributes by type. If a type occurs several times, its last attribute wins. */
export function attributesOf(payload: Buffer): Map<number, Buffer> {
  return new Map(attributeList(payload))
}

/** An attribute with a number of 64 bits, in network byte order. */
export function wideNumber(type: number, value: number): Attribute {
  const field = Buffer.alloc(8)
  field.writeBigUInt64BE(BigInt(value))
  return bytes(type, field)
}

export function attributeList(payload: Buffer): [number, Buffer][] {
  const found: [number, Buffer][] = []
  for (let at = 0; at + 4 <= payload.length;) {
    const length = payload.readUInt16LE(at)
    if (length < 4) break
    found.push([payload.readUInt16LE(at + 2) & NLA_TYPE_MASK, payload.subarray(at + 4, at + length)])
    at += (length + 3) & ~3
  }
  return found
}

/** The text of an attribute, without its terminating zeroes; empty if it is absent. */
export function readString(value: Buffer | undefined): string {
  return value?.toString("utf8").replace(/\0+$/, "") ?? ""
}
