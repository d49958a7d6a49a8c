/**
 * Encodes and decodes netlink messages in place. `MessageWriter` appends to a buffer that is allocated once;
 * `AttributeReader` iterates over received bytes without copying them. Both handle the framing only (headers,
 * attributes, alignment).
 */
import { assert } from "../base/assert.ts"
import { OvlError } from "../base/errors.ts"
import { NLA_F_NESTED, NLA_TYPE_MASK, NLMSG_HEADER_BYTES } from "./constants.ts"
import { addressBytes, readAddress, readMac, writeAddress, writeMac } from "./address-bytes.ts"

/** Size limit of one request. The largest, a veth pair with all attributes, is under 2,000 bytes. */
export const NETLINK_REQUEST_MAX_BYTES = 4_096
/** The size limit of one batch, which is enough for about 400,000 FDB or neighbour entries. */
const NETLINK_BATCH_MAX_BYTES = 33_554_432

// Netlink uses host byte order. ovl supports x86-64 and arm64, which are little-endian.
assert(new Uint8Array(new Uint32Array([1]).buffer)[0] === 1, "netlink: a little-endian machine is needed")

/**
 * Appends netlink messages to a buffer that grows up to a limit. Numbers are in host byte order unless stated. An
 * attribute whose value is undefined is left out.
 */
export class MessageWriter {
  bytes: Uint8Array
  private view: DataView
  /** Where the next byte goes. */
  position = 0
  /** Start of the message under construction; everything before it is complete. */
  private start = 0

  constructor(capacity: number) {
    this.bytes = new Uint8Array(Math.max(capacity, NETLINK_REQUEST_MAX_BYTES))
    this.view = new DataView(this.bytes.buffer)
  }

  /** Discards everything written. */
  reset(): void {
    this.position = 0
    this.start = 0
  }

  /** Starts a message. A message that was begun and not ended is dropped, since its encoder has thrown. */
  begin(type: number, flags: number, seq: number): void {
    this.position = this.start
    if (this.bytes.length - this.position < NETLINK_REQUEST_MAX_BYTES) this.grow()
    this.view.setUint32(this.position, 0, true)
    this.view.setUint16(this.position + 4, type, true)
    this.view.setUint16(this.position + 6, flags, true)
    this.view.setUint32(this.position + 8, seq, true)
    this.view.setUint32(this.position + 12, 0, true)
    this.position += NLMSG_HEADER_BYTES
  }

  /** Ends the message and writes its length into its header. */
  end(): void {
    const length = this.position - this.start
    assert(length <= NETLINK_REQUEST_MAX_BYTES, "netlink: a request is too long")
    this.view.setUint32(this.start, length, true)
    this.start = this.position
  }

  private grow(): void {
    const wanted = this.bytes.length * 2
    assert(wanted <= NETLINK_BATCH_MAX_BYTES, `netlink: a batch over ${NETLINK_BATCH_MAX_BYTES} bytes`)
    const bytes = new Uint8Array(wanted)
    bytes.set(this.bytes)
    this.bytes = bytes
    this.view = new DataView(bytes.buffer)
  }

  u8(value: number): void {
    this.bytes[this.position++] = value
  }

  u16(value: number): void {
    this.view.setUint16(this.position, value, true)
    this.position += 2
  }

  u32(value: number): void {
    this.view.setUint32(this.position, value, true)
    this.position += 4
  }

  private attribute(type: number, payload: number): void {
    this.view.setUint16(this.position, payload + 4, true)
    this.view.setUint16(this.position + 2, type, true)
    this.position += 4
  }

  /** Writes zeroes up to the next multiple of four, since the reused buffer may contain old bytes. */
  private pad(): void {
    while ((this.position & 3) !== 0) this.bytes[this.position++] = 0
  }

  attributeU8(type: number, value: number | undefined): void {
    if (value === undefined) return
    this.attribute(type, 1)
    this.view.setUint32(this.position, value & 255, true)
    this.position += 4
  }

  attributeU16(type: number, value: number | undefined): void {
    if (value === undefined) return
    this.attribute(type, 2)
    this.view.setUint32(this.position, value & 65535, true)
    this.position += 4
  }

  attributeU32(type: number, value: number | undefined): void {
    if (value === undefined) return
    this.attribute(type, 4)
    this.u32(value)
  }

  /** Writes a 16-bit attribute in network byte order, as ports need. */
  attributeU16be(type: number, value: number): void {
    this.attribute(type, 2)
    this.view.setUint32(this.position, 0, true)
    this.view.setUint16(this.position, value, false)
    this.position += 4
  }

  /** Writes a string attribute with its terminating zero. */
  attributeString(type: number, text: string | undefined): void {
    if (text === undefined) return
    const encoded = Buffer.from(text, "utf8")
    assert(encoded.length < 1024 && !text.includes("\0"), "netlink: a string too long, or with a zero in it")
    this.attribute(type, encoded.length + 1)
    this.bytes.set(encoded, this.position)
    this.position += encoded.length
    this.bytes[this.position++] = 0
    this.pad()
  }

  attributeBytes(type: number, value: Uint8Array): void {
    this.attribute(type, value.length)
    this.bytes.set(value, this.position)
    this.position += value.length
    this.pad()
  }

  attributeMac(type: number, mac: string | undefined): void {
    if (mac === undefined) return
    this.attribute(type, 6)
    this.view.setUint32(this.position + 4, 0, true)
    writeMac(mac, this.bytes, this.position)
    this.position += 8
  }

  /** Writes an attribute with an IPv4 or IPv6 address. */
  attributeAddress(type: number, address: string | undefined): void {
    if (address === undefined) return
    this.attribute(type, addressBytes(address))
    this.position += writeAddress(address, this.bytes, this.position)
  }

  /**
   * Opens a nested attribute; pass the result to `endNest`. `flag` 0 omits NLA_F_NESTED, as iproute2 does in places.
   */
  nest(type: number, flag: number = NLA_F_NESTED): number {
    const at = this.position
    this.attribute(type | flag, 0)
    return at
  }

  endNest(at: number): void {
    this.view.setUint16(at, this.position - at, true)
  }
}

/** Iterates over attributes: `while (reader.next()) switch (reader.type) ...`. */
export class AttributeReader {
  /** The attribute's type without its flags. */
  type = 0
  /** Where the current attribute's payload starts and ends. */
  start = 0
  end = 0
  private position = 0
  private limit = 0

  constructor(
    readonly bytes: Uint8Array,
    readonly view: DataView,
  ) {}

  /** Sets the range to iterate over, which must lie within the bytes. */
  setRange(start: number, limit: number): this {
    if (start > limit || limit > this.bytes.length) throw malformed(`attributes at ${start} to ${limit}`)
    this.position = start
    this.limit = limit
    return this
  }

  /** Returns a reader of the attributes nested in the current attribute. */
  nested(): AttributeReader {
    return new AttributeReader(this.bytes, this.view).setRange(this.start, this.end)
  }

  /** Moves to the next attribute; false at the end. Throws on an attribute that does not fit. */
  next(): boolean {
    if (this.position >= this.limit) return false
    if (this.limit - this.position < 4) throw malformed(`${this.limit - this.position} bytes after the attributes`)
    const length = this.view.getUint16(this.position, true)
    if (length < 4 || this.position + length > this.limit) throw malformed(`an attribute of ${length} bytes`)
    this.type = this.view.getUint16(this.position + 2, true) & NLA_TYPE_MASK
    this.start = this.position + 4
    this.end = this.position + length
    this.position += (length + 3) & ~3
    return true
  }

  /** Moves to the next attribute of this type. Returns null if the range has no further one. */
  find(type: number): this | null {
    while (this.next()) if (this.type === type) return this
    return null
  }

  private need(length: number): void {
    if (this.end - this.start < length) throw malformed(`attribute ${this.type} of ${this.end - this.start} bytes`)
  }

  u8(): number {
    this.need(1)
    return this.bytes[this.start]!
  }

  u16(): number {
    this.need(2)
    return this.view.getUint16(this.start, true)
  }

  u32(): number {
    this.need(4)
    return this.view.getUint32(this.start, true)
  }

  /** Reads a 64-bit attribute. The result is exact up to 2^53. */
  u64(): number {
    this.need(8)
    return Number(this.view.getBigUint64(this.start, true))
  }

  i32(): number {
    this.need(4)
    return this.view.getInt32(this.start, true)
  }

  /** Reads a string up to its terminating zero, or to the end of the attribute. */
  string(): string {
    let end = this.start
    while (end < this.end && this.bytes[end] !== 0) end++
    return readString(this.bytes).toString("utf8", this.start, end)
  }

  /** Reads a MAC. Returns null for a hardware address that does not have six bytes. */
  mac(): string | null {
    return this.end - this.start === 6 ? readMac(this.bytes, this.start) : null
  }

  /** Reads an IPv4 or IPv6 address, depending on the attribute's length. Returns null for other lengths. */
  address(): string | null {
    const length = this.end - this.start
    return length === 4 || length === 16 ? readAddress(this.bytes, this.start, length) : null
  }

  /** A copy of the payload. */
  copy(): Buffer {
    return Buffer.from(this.bytes.subarray(this.start, this.end))
  }
}

let lastText: { bytes: Uint8Array; buffer: Buffer } | undefined

/** Returns a Buffer view of the bytes. The view is cached, so that all strings in the same bytes share it. */
function readString(bytes: Uint8Array): Buffer {
  if (lastText?.bytes !== bytes) {
    lastText = { bytes, buffer: Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength) }
  }
  return lastText.buffer
}

/** A received message, valid until the buffer is filled again. */
export interface ReceivedMessage {
  readonly bytes: Uint8Array
  readonly view: DataView
  readonly type: number
  readonly flags: number
  readonly seq: number
  readonly port: number
  /** Where the payload starts and ends. */
  readonly start: number
  readonly end: number
}

/** Calls `visit` for each message in the first `length` bytes. Throws on a header that does not fit. */
export function forEachMessage(bytes: Uint8Array, length: number, visit: (message: ReceivedMessage) => void): void {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength)
  let position = 0
  while (position < length) {
    if (length - position < NLMSG_HEADER_BYTES) throw malformed(`${length - position} bytes after the messages`)
    const size = view.getUint32(position, true)
    if (size < NLMSG_HEADER_BYTES || position + size > length) throw malformed(`a message of ${size} bytes`)
    visit({
      bytes,
      view,
      type: view.getUint16(position + 4, true),
      flags: view.getUint16(position + 6, true),
      seq: view.getUint32(position + 8, true),
      port: view.getUint32(position + 12, true),
      start: position + NLMSG_HEADER_BYTES,
      end: position + size,
    })
    position += (size + 3) & ~3
  }
}

/** The attributes after a fixed header of `headerBytes`. Throws if the message is shorter. */
export function attributesAfter(message: ReceivedMessage, headerBytes: number): AttributeReader {
  if (message.end - message.start < headerBytes) throw malformed(`a message of type ${message.type} without its header`)
  return new AttributeReader(message.bytes, message.view).setRange(message.start + headerBytes, message.end)
}

/** Builds the error for bytes from the kernel that are not a valid netlink message. */
export function malformed(what: string): OvlError {
  return new OvlError("netlink_malformed", `reading a netlink message: ${what}`)
}
