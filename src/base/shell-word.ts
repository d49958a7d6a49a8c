/** Bytes that are not UTF-8, as `byte-text.ts` represents them. */
const ESCAPED_BYTES = /[\udc80-\udcff]+/gu

/** Quotes a word for a POSIX shell where it needs quotes. `printf` writes the bytes that are not UTF-8. */
export function shellWord(word: string): string {
  if (/^[\w@%+=:,./-]+$/.test(word)) return word
  const octal = (bytes: string) => Array.from(bytes, (byte) => `\\${(byte.charCodeAt(0) & 0xff).toString(8)}`).join("")
  return `'${word.replaceAll("'", "'\\''").replace(ESCAPED_BYTES, (bytes) => `'"$(printf '${octal(bytes)}')"'`)}'`
}
