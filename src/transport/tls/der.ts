/**
 * The part of DER (ITU-T X.690) that certificates and signing requests of ovl need. Writers return the whole element
 * with its tag and length.
 */

const TAG = {
  boolean: 0x01,
  integer: 0x02,
  bitString: 0x03,
  octetString: 0x04,
  objectId: 0x06,
  utf8String: 0x0c,
  utcTime: 0x17,
  generalizedTime: 0x18,
  sequence: 0x30,
  set: 0x31,
} as const

/** RFC 5280 4.1.2.5: UTCTime has two digits for the year and is used until 2049. */
const UTC_TIME_END_YEAR = 2050

export function element(tag: number, ...contents: readonly Uint8Array[]): Buffer {
  const content = Buffer.concat(contents)
  const { length } = content
  const header =
    length < 0x80 ? [tag, length] : length < 0x100 ? [tag, 0x81, length] : [tag, 0x82, length >> 8, length & 0xff]
  return Buffer.concat([Buffer.from(header), content])
}

export const sequence = (...items: readonly Uint8Array[]) => element(TAG.sequence, ...items)
export const set = (...items: readonly Uint8Array[]) => element(TAG.set, ...items)
export const octetString = (content: Uint8Array) => element(TAG.octetString, content)
export const utf8String = (text: string) => element(TAG.utf8String, Buffer.from(text))
export const boolean = (value: boolean) => element(TAG.boolean, Buffer.of(value ? 0xff : 0))
/** Encodes an INTEGER. `bytes` are big-endian, without a leading zero; the first bit is the sign. */
export const integer = (...bytes: readonly number[]) => element(TAG.integer, Buffer.from(bytes))
/** Encodes a BIT STRING. `unusedBits` is the number of unused bits at the end of the last byte. */
export const bitString = (content: Uint8Array, unusedBits = 0) => element(TAG.bitString, Buffer.of(unusedBits), content)
/** Encodes a constructed element with the context-specific tag `[number]`. */
export const tagged = (number: number, ...contents: readonly Uint8Array[]) => element(0xa0 | number, ...contents)

/** Encodes an OBJECT IDENTIFIER from its dotted form, such as `2.5.4.3`. */
export function objectId(text: string): Buffer {
  const [first = 0, second = 0, ...rest] = text.split(".").map(Number)
  const bytes = [first * 40 + second]
  for (const part of rest) {
    const digits = [part & 0x7f]
    for (let more = part >> 7; more > 0; more >>= 7) digits.unshift((more & 0x7f) | 0x80)
    bytes.push(...digits)
  }
  return element(TAG.objectId, Buffer.from(bytes))
}

export function time(date: Date): Buffer {
  const digits = date.toISOString().replace(/[-:T]|\.\d+/g, "")
  const isUtcTime = date.getUTCFullYear() < UTC_TIME_END_YEAR
  return element(isUtcTime ? TAG.utcTime : TAG.generalizedTime, Buffer.from(isUtcTime ? digits.slice(2) : digits))
}

export interface Element {
  tag: number
  content: Uint8Array
  /** The whole encoded element, including its tag and length. */
  whole: Uint8Array
}

/** Reads consecutive elements. Throws RangeError if they do not fill `bytes` exactly. */
function readElements(bytes: Uint8Array): Element[] {
  const elements: Element[] = []
  for (let at = 0; at < bytes.length;) {
    const [tag = 0, first = 0, ...more] = bytes.subarray(at, at + 4)
    const lengthBytes = first < 0x80 ? 0 : first & 0x7f
    if (lengthBytes > 2) throw new RangeError("DER: element too long")
    const length = lengthBytes === 0 ? first : more.slice(0, lengthBytes).reduce((sum, byte) => sum * 256 + byte, 0)
    const start = at + 2 + lengthBytes
    const end = start + length
    if (start > bytes.length || end > bytes.length) throw new RangeError("DER: element exceeds its container")
    elements.push({ tag, content: bytes.subarray(start, end), whole: bytes.subarray(at, end) })
    at = end
  }
  return elements
}

/** The elements of a sequence. Throws RangeError for anything else. */
export function readSequence(bytes: Uint8Array): Element[] {
  const [only, ...others] = readElements(bytes)
  if (only?.tag !== TAG.sequence || others.length > 0) throw new RangeError("DER: not a sequence")
  return readElements(only.content)
}

/** The content of a bit string without unused bits. Throws RangeError for anything else. */
export function readBitString(element: Element | undefined): Uint8Array {
  if (element?.tag !== TAG.bitString || element.content[0] !== 0) throw new RangeError("DER: not a bit string of bytes")
  return element.content.subarray(1)
}
