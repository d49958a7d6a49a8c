/**
 * Decoding of Consul requests by Go's rules: keys as byte strings (one character per byte, as in the store), queries,
 * durations, unsigned numbers.
 */
import { isUtf8 as isUtf8Bytes } from "node:buffer"
import { textFromBytes } from "../../base/byte-text.ts"
import { sumDurationParts } from "../../base/duration.ts"

/** Decodes percent-encoding to a byte string; null when a `%` is not followed by two hexadecimal digits. */
export function percentDecode(encoded: string): string | null {
  const bytes = toByteString(encoded)
  if (!bytes.includes("%")) return bytes
  if (/%(?![0-9a-fA-F]{2})/.test(bytes)) return null
  return bytes.replace(/%(..)/g, (_, digits: string) => String.fromCharCode(Number.parseInt(digits, 16)))
}

/** Converts text to the byte string of its UTF-8 encoding. */
export function toByteString(text: string): string {
  return isAscii(text) ? text : Buffer.from(text, "utf8").toString("latin1")
}

/** Converts a byte string to text; invalid UTF-8 becomes U+FFFD, as in Go's JSON. */
export function toText(byteString: string): string {
  return isAscii(byteString) ? byteString : Buffer.from(byteString, "latin1").toString("utf8")
}

/** Like `toText`, but reversible: a byte that is not UTF-8 becomes a lone surrogate, which JSON writes as `\udce9`. */
export function toLosslessText(byteString: string): string {
  return isAscii(byteString) ? byteString : textFromBytes(Buffer.from(byteString, "latin1"))
}

/** Whether a byte string is valid UTF-8. */
function isUtf8(byteString: string): boolean {
  return isAscii(byteString) || isUtf8Bytes(Buffer.from(byteString, "latin1"))
}

function isAscii(text: string): boolean {
  for (let i = 0; i < text.length; i++) if (text.charCodeAt(i) > 0x7f) return false
  return true
}

/** Go's `unicode.IsPrint` for a whole text, by which Consul refuses paths. */
export function isPrintable(text: string): boolean {
  if (/^[\x20-\x7e]*$/.test(text)) return true
  return !/[\p{C}\p{Zl}\p{Zp}]|(?! )\p{Zs}/u.test(text)
}

/**
 * Parses a query like Go's `url.ParseQuery`: names and values as byte strings, `+` as a space; null where Go refuses it
 * (`%zz`, `;`). If a name has several values, the first is used.
 */
export function parseQuery(raw: string): Map<string, string> | null {
  const query = new Map<string, string>()
  for (const pair of raw.split("&")) {
    if (pair === "") continue
    if (pair.includes(";")) return null
    const equals = pair.indexOf("=")
    const name = unescapeQuery(equals < 0 ? pair : pair.slice(0, equals))
    const value = unescapeQuery(equals < 0 ? "" : pair.slice(equals + 1))
    if (name === null || value === null) return null
    if (!query.has(name)) query.set(name, value)
  }
  return query
}

/** All values of a parameter, as byte strings, in a query that `parseQuery` accepts. */
export function queryValues(raw: string, name: string): string[] {
  return raw.split("&").flatMap((pair) => parseQuery(pair)?.get(name) ?? [])
}

/** Parses a boolean like Go's `strconv.ParseBool`, ignoring case. Returns null for any other text. */
export function parseBoolean(text: string): boolean | null {
  return /^(1|t|true)$/i.test(text) ? true : /^(0|f|false)$/i.test(text) ? false : null
}

function unescapeQuery(encoded: string): string | null {
  return percentDecode(encoded.replaceAll("+", " "))
}

const UINT64_MAX = 2n ** 64n - 1n

/** An unsigned 64-bit number, or the error message of Go's `strconv.ParseUint`, which Consul returns. */
export function parseUint64(text: string): { value: bigint } | { problem: string } {
  const quoted = JSON.stringify(toText(text))
  if (!/^\d+$/.test(text)) return { problem: `strconv.ParseUint: parsing ${quoted}: invalid syntax` }
  // The length is checked first, because converting megabytes of digits would be slow.
  const digits = text.replace(/^0+(?=\d)/, "")
  const value = digits.length > 20 ? UINT64_MAX + 1n : BigInt(digits)
  if (value > UINT64_MAX) return { problem: `strconv.ParseUint: parsing ${quoted}: value out of range` }
  return { value }
}

const UNIT_MS: Record<string, number> = {
  ns: 1e-6,
  us: 1e-3,
  "\u00b5s": 1e-3,
  "\u03bcs": 1e-3,
  ms: 1,
  s: 1e3,
  m: 6e4,
  h: 3.6e6,
}

/**
 * Parses a duration like Go's `time.ParseDuration` (`10s`, `1h2m`, `1.5s`, `0`) to milliseconds; null where Go refuses
 * it.
 */
export function parseDuration(text: string): number | null {
  if (/^[+-]?0$/.test(text)) return 0
  const ms = sumDurationParts(text.replace(/^[+-]/, ""), UNIT_MS)
  return ms !== null && text.startsWith("-") ? -ms : ms
}

/** A name or an id in a path as text; null for a malformed encoding, invalid UTF-8 or unprintable characters. */
export function decodeSegment(rest: string): string | null {
  const decoded = percentDecode(rest)
  if (decoded === null || !isUtf8(decoded)) return null
  const text = toText(decoded)
  return isPrintable(text) ? text : null
}

/** Formats a duration of whole milliseconds like Go: `10s`, `24h0m0s`, `500ms`. */
export function formatDuration(ms: number): string {
  if (ms === 0) return "0s"
  if (ms < 1_000) return `${ms}ms`
  const seconds = (ms / 1_000) % 60
  const minutes = Math.floor(ms / 60_000) % 60
  const hours = Math.floor(ms / 3_600_000)
  if (hours > 0) return `${hours}h${minutes}m${seconds}s`
  return minutes > 0 ? `${minutes}m${seconds}s` : `${seconds}s`
}
