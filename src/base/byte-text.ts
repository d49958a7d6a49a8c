/**
 * Strings for arguments, variables and paths, which are bytes on Linux. A byte that is not UTF-8 becomes a lone
 * surrogate from U+DC80 to U+DCFF, like Python's `surrogateescape` (PEP 383), so that the conversion is reversible.
 */

const ESCAPE = 0xdc00

const decoder = new TextDecoder("utf-8", { ignoreBOM: true })

export function textFromBytes(bytes: Uint8Array): string {
  const text = decoder.decode(bytes)
  if (!text.includes("\ufffd")) return text
  let result = ""
  let start = 0
  for (let at = 0; at < bytes.length;) {
    const length = characterLength(bytes, at)
    if (length > 0) at += length
    else {
      if (at > start) result += decoder.decode(bytes.subarray(start, at))
      result += String.fromCharCode(ESCAPE + bytes[at]!)
      start = ++at
    }
  }
  return result + decoder.decode(bytes.subarray(start))
}

/**
 * Returns the length of the UTF-8 character at `at`, or 0 if no valid character begins there (RFC 3629, section 4). A
 * strict decoder would throw instead, which is slow.
 */
function characterLength(bytes: Uint8Array, at: number): number {
  const first = bytes[at]!
  if (first < 0x80) return 1
  if (first < 0xc2 || first > 0xf4) return 0
  const second = bytes[at + 1] ?? 0
  const isOverlong = (first === 0xe0 && second < 0xa0) || (first === 0xf0 && second < 0x90)
  const isSurrogate = first === 0xed && second > 0x9f
  const isAboveUnicode = first === 0xf4 && second > 0x8f
  if (isOverlong || isSurrogate || isAboveUnicode) return 0
  const length = first < 0xe0 ? 2 : first < 0xf0 ? 3 : 4
  for (let next = at + 1; next < at + length; next++) if (((bytes[next] ?? 0) & 0xc0) !== 0x80) return 0
  return length
}

export function bytesFromText(text: string): Uint8Array {
  const encoder = new TextEncoder()
  if (text.isWellFormed()) return encoder.encode(text)
  const bytes: number[] = []
  for (const character of text) {
    const code = character.codePointAt(0)!
    if (isEscapedByte(code)) bytes.push(code - ESCAPE)
    else bytes.push(...encoder.encode(character))
  }
  return Uint8Array.from(bytes)
}

/** The first byte that is not UTF-8, as `0xe9`; null if there is none. */
export function foreignByte(text: string): string | null {
  if (text.isWellFormed()) return null
  for (const character of text) {
    const code = character.codePointAt(0)!
    if (isEscapedByte(code)) return `0x${(code - ESCAPE).toString(16)}`
  }
  return "0xed"
}

/** Reports input that is accepted, but probably not as it was meant. */
export type Warn = (message: string) => void

/**
 * Replaces bytes that are not UTF-8 by U+FFFD, for a value that must be text. `source` names the value in the warning.
 */
export function replaceForeignBytes(source: string, text: string, warn: Warn): string {
  const byte = foreignByte(text)
  if (byte === null) return text
  warn(`${source}: the byte ${byte} is not UTF-8; it is read as U+FFFD`)
  return new TextDecoder("utf-8", { ignoreBOM: true }).decode(bytesFromText(text))
}

function isEscapedByte(code: number): boolean {
  return code >= ESCAPE + 0x80 && code <= ESCAPE + 0xff
}
