/**
 * Strings for arguments, variables and paths, which are bytes on Linux. A byte that is not UTF-8 becomes a lone
 * surrogate from U+DC80 to U+DCFF, like Python's `surrogateescape` (PEP 383), so that the conversion is reversible.
 */

const ESCAPE = 0xdc00

export function textFromBytes(bytes: Uint8Array): string {
  const text = new TextDecoder("utf-8", { ignoreBOM: true }).decode(bytes)
  if (!text.includes("\ufffd")) return text
  let result = ""
  for (let at = 0; at < bytes.length; ) {
    const character = characterAt(bytes, at)
    result += character?.text ?? String.fromCharCode(ESCAPE + bytes[at]!)
    at += character?.length ?? 1
  }
  return result
}

const strict = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true })

function characterAt(bytes: Uint8Array, at: number): { text: string; length: number } | null {
  const first = bytes[at]!
  const length = first < 0x80 ? 1 : first < 0xe0 ? 2 : first < 0xf0 ? 3 : 4
  try {
    return { text: strict.decode(bytes.subarray(at, at + length)), length }
  } catch {
    return null
  }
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

/** For a value that must be text: bytes that are not UTF-8 become U+FFFD. `source` names the value in the warning. */
export function replaceForeignBytes(source: string, text: string, warn: Warn): string {
  const byte = foreignByte(text)
  if (byte === null) return text
  warn(`${source}: the byte ${byte} is not UTF-8; it is read as U+FFFD`)
  return new TextDecoder("utf-8", { ignoreBOM: true }).decode(bytesFromText(text))
}

function isEscapedByte(code: number): boolean {
  return code >= ESCAPE + 0x80 && code <= ESCAPE + 0xff
}
