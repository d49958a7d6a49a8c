import { OvlError } from "../base/errors.ts"

const QUOTE = 0x22
const BACKSLASH = 0x5c
const OPENING = [0x5b, 0x7b]
const CLOSING = [0x5d, 0x7d]

/**
 * Splits a stream with a JSON array of objects into the texts of its items, so that memory depends on the largest item and
 * not on the array. Errors: answer_malformed if the array is incomplete.
 */
export async function* jsonItems(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<string> {
  // Keep the text from the start of the current item, if any.
  let buffer = Buffer.alloc(0)
  let at = 0
  let depth = 0
  let itemStart = -1
  let stringStart = -1
  for await (const chunk of chunks) {
    buffer = buffer.length === 0 ? Buffer.from(chunk) : Buffer.concat([buffer, chunk])
    while (at < buffer.length) {
      if (stringStart >= 0) {
        // Strings are long: `indexOf` skips them much faster than a loop.
        const quote = buffer.indexOf(QUOTE, at)
        if (quote < 0) {
          at = buffer.length
          break
        }
        at = quote + 1
        if (!isEscaped(buffer, quote, stringStart)) stringStart = -1
        continue
      }
      const byte = buffer[at]!
      if (byte === QUOTE) stringStart = at + 1
      else if (OPENING.includes(byte) && ++depth === 2) itemStart = at
      else if (CLOSING.includes(byte) && --depth === 1) {
        yield buffer.toString("utf8", itemStart, at + 1)
        itemStart = -1
      }
      at++
    }
    const done = itemStart < 0 ? buffer.length : itemStart
    buffer = buffer.subarray(done)
    at -= done
    if (stringStart >= 0) stringStart -= done
    if (itemStart >= 0) itemStart = 0
  }
  if (depth !== 0) throw new OvlError("answer_malformed", "the daemon's answer is incomplete", { hint: "try again" })
}

/** Whether an odd number of backslashes precedes the quote. */
function isEscaped(buffer: Buffer, quote: number, stringStart: number): boolean {
  let start = quote
  while (start > stringStart && buffer[start - 1] === BACKSLASH) start--
  return (quote - start) % 2 === 1
}
