import { bytesFromText } from "./byte-text.ts"

/**
 * Characters that a terminal would interpret, and bytes that are not UTF-8, as `byte-text.ts` represents them. A line
 * feed is left out, because a shell drops it from the end of a command's output.
 */
const UNPRINTABLE = /(?:(?!\n)[\p{Cc}\p{Bidi_Control}\u2028\u2029\udc80-\udcff])+/gu

/** Quotes a word for a POSIX shell where it needs quotes. `printf` writes what cannot be shown. */
export function shellWord(word: string): string {
  if (/^[\w@%+=:,./-]+$/.test(word)) return word
  const octal = (text: string) => Array.from(bytesFromText(text), (byte) => `\\${byte.toString(8)}`).join("")
  return `'${word.replaceAll("'", "'\\''").replace(UNPRINTABLE, (text) => `'"$(printf '${octal(text)}')"'`)}'`
}
