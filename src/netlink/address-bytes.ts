/**
 * Converts MAC and IP addresses between text and bytes, directly in a message. Writing allocates nothing, since a batch
 * may have ten thousand entries. Invalid text is an assertion error.
 */
import { AssertionError, assert } from "../base/assert.ts"
import { setUint64 } from "../base/bytes.ts"
import { ipText, parseIp } from "../model/addresses/ip.ts"
import { AF_INET, AF_INET6 } from "./constants.ts"

const HEX: string[] = Array.from({ length: 256 }, (_, byte) => byte.toString(16).padStart(2, "0"))

/** Throws for an invalid address. It is a separate function, so that the message is built only on failure. */
function failInvalid(what: string, text: string): never {
  throw new AssertionError(`not ${what}: ${text}`)
}

function hexDigit(code: number): number {
  if (code >= 48 && code <= 57) return code - 48
  const letter = code | 32
  return letter >= 97 && letter <= 102 ? letter - 87 : -1
}

/** Writes a MAC such as `02:42:0a:41:0a:02` as six bytes at `offset`. */
export function writeMac(text: string, into: Uint8Array, offset: number): void {
  if (text.length !== 17) failInvalid("a MAC address", text)
  for (let i = 0; i < 6; i++) {
    const high = hexDigit(text.charCodeAt(i * 3))
    const low = hexDigit(text.charCodeAt(i * 3 + 1))
    const separated = i === 5 || text.charCodeAt(i * 3 + 2) === 58
    if (high < 0 || low < 0 || !separated) failInvalid("a MAC address", text)
    into[offset + i] = (high << 4) | low
  }
}

export function readMac(bytes: Uint8Array, offset: number): string {
  const b = bytes
  const o = offset
  return `${HEX[b[o]!]}:${HEX[b[o + 1]!]}:${HEX[b[o + 2]!]}:${HEX[b[o + 3]!]}:${HEX[b[o + 4]!]}:${HEX[b[o + 5]!]}`
}

/** Length in bytes: 4 for `10.65.10.2`, 16 for anything with a colon. */
export function addressBytes(text: string): 4 | 16 {
  return text.includes(":") ? 16 : 4
}

/** `AF_INET` or `AF_INET6`, by the form of an address or a prefix. */
export function addressFamily(text: string): number {
  return addressBytes(text) === 4 ? AF_INET : AF_INET6
}

/** Writes an IPv4 or IPv6 address at `offset` and returns its length in bytes. */
export function writeAddress(text: string, into: Uint8Array, offset: number): 4 | 16 {
  if (addressBytes(text) === 16) {
    writeAddress6(text, into, offset)
    return 16
  }
  let byte = -1
  let index = 0
  for (let i = 0; i <= text.length; i++) {
    const code = i === text.length ? 46 : text.charCodeAt(i)
    if (code === 46) {
      if (byte < 0 || index > 3) failInvalid("an IPv4 address", text)
      into[offset + index++] = byte
      byte = -1
    } else {
      byte = (byte < 0 ? 0 : byte * 10) + code - 48
      if (code < 48 || code > 57 || byte > 255) failInvalid("an IPv4 address", text)
    }
  }
  if (index !== 4) failInvalid("an IPv4 address", text)
  return 4
}

/** Writes an IPv6 address in the text form of RFC 4291, section 2.2, except the form that ends in an IPv4 address. */
function writeAddress6(text: string, into: Uint8Array, offset: number): void {
  const ip = text.includes(".") ? null : parseIp(text)
  assert(ip !== null, `not an IPv6 address: ${text}`)
  setUint64(into, offset, ip.value >> 64n)
  setUint64(into, offset + 8, BigInt.asUintN(64, ip.value))
}

/** The text of an address of 4 or 16 bytes; IPv6 as RFC 5952 writes it. */
export function readAddress(bytes: Uint8Array, offset: number, length: number): string {
  if (length === 4) return `${bytes[offset]}.${bytes[offset + 1]}.${bytes[offset + 2]}.${bytes[offset + 3]}`
  assert(length === 16, `an address of ${length} bytes`)
  return ipText(bytes.subarray(offset, offset + length))
}

/** Splits `10.65.10.1/24` into address and prefix length. An address without a prefix length gets 32 or 128. */
export function splitPrefix(text: string): { address: string; length: number } {
  const slash = text.indexOf("/")
  if (slash < 0) return { address: text, length: addressBytes(text) * 8 }
  const digits = text.slice(slash + 1)
  const length = Number(digits)
  const address = text.slice(0, slash)
  if (!/^\d{1,3}$/.test(digits) || length > addressBytes(address) * 8) failInvalid("a prefix", text)
  return { address, length }
}
