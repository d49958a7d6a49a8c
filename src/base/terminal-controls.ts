/** The characters of users' text that must not reach a terminal as they are. */

/**
 * Characters that a terminal interprets: controls, and those that change the order or the lines of the text (Unicode's
 * Bidi_Control, U+2028, U+2029). Bytes that are not UTF-8 are lone surrogates here (see `byte-text.ts`).
 */
export const TERMINAL_CONTROLS = /[\p{Cc}\p{Bidi_Control}\u2028\u2029\ud800-\udfff]/gu

/** Returns an escape such as `\u009b`, which means the same in the quoted strings of JSON and of YAML. */
export function unicodeEscape(character: string): string {
  return `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`
}

/** Formats JSON, and also escapes the terminal's controls that JSON.stringify leaves, such as DEL and the C1 controls. */
export function jsonText(value: unknown, indent?: number): string {
  return JSON.stringify(value, null, indent).replace(/[^\n -~]+/g, (text) =>
    text.replace(TERMINAL_CONTROLS, unicodeEscape),
  )
}
