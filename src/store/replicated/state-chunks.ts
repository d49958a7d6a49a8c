/**
 * Transfers the whole state to a server that lags too far for the log: the rows of all tables, in chunks of limited
 * size. Loading all chunks of one pinned state gives the same state byte for byte.
 *
 * A chunk: u8 version, u32 CRC-32 of the rest, then rows: u8 table number, u16 key length, u32 value length, key,
 * value.
 */
import { getUint32, setUint32 } from "../../base/bytes.ts"
import { OvlError } from "../../base/errors.ts"
import { type ReadTables, TABLE_NAMES, type Tables } from "../tables/tables.ts"

/** Size of a chunk; a single larger row has a chunk of its own. */
export const STATE_PIECE_MAX_BYTES = 262_144

const VERSION = 1
const HEAD_BYTES = 5
const ROW_HEAD_BYTES = 7
/** Largest number of rows that are read from a table at once. */
const PAGE_ROWS_MAX = 256

export interface StateChunk {
  bytes: Uint8Array
  /** Cursor of the next chunk; null after the last one. */
  next: string | null
}

/**
 * Returns the chunk at `cursor`, which is "" for the first, and pauses after every PAGE_ROWS_MAX rows. `tables` is
 * called before each read. They must be pinned, or the chunks do not fit together. Throws `state_cursor_invalid`.
 */
export async function exportStateChunk(
  tables: () => ReadTables,
  cursor: string,
  pause: () => Promise<void>,
): Promise<StateChunk> {
  const chunk = new ChunkWriter()
  let [table, from] = readCursor(cursor)
  for (; table < TABLE_NAMES.length; table++, from = "") {
    const rest = await fillFrom(chunk, tables, table, from, pause)
    if (rest !== null) return { bytes: chunk.finish(), next: String.fromCharCode(table) + rest }
  }
  return { bytes: chunk.finish(), next: null }
}

/**
 * Writes the rows of a chunk to `tables`. Throws `state_piece_damaged` (unavailable), possibly after some rows were
 * written, and `state_too_new` (conflict) for the format of a later version.
 */
export function importStateChunk(tables: Tables, chunk: Uint8Array): void {
  if (chunk[0] !== VERSION && chunk.length >= HEAD_BYTES) throw tooNew(`chunk format ${chunk[0]}`)
  if (chunk.length < HEAD_BYTES || getUint32(chunk, 1) !== Bun.hash.crc32(chunk.subarray(HEAD_BYTES))) throw damaged()
  for (let at = HEAD_BYTES; at < chunk.length;) {
    if (at + ROW_HEAD_BYTES > chunk.length) throw damaged()
    const name = TABLE_NAMES[chunk[at]!]
    const keyEnd = at + ROW_HEAD_BYTES + (chunk[at + 1]! << 8) + chunk[at + 2]!
    const end = keyEnd + getUint32(chunk, at + 3)
    if (name === undefined) throw tooNew(`table ${chunk[at]}`)
    if (end > chunk.length) throw damaged()
    const key = Buffer.prototype.latin1Slice.call(chunk, at + ROW_HEAD_BYTES, keyEnd)
    tables[name].put(key, chunk.subarray(keyEnd, end))
    at = end
  }
}

/**
 * Adds a table's rows to the chunk, starting at the key `from`. Returns the key to continue with when the chunk is
 * full, or null at the end of the table.
 */
async function fillFrom(
  chunk: ChunkWriter,
  tables: () => ReadTables,
  table: number,
  from: string,
  pause: () => Promise<void>,
): Promise<string | null> {
  // Start with a small page of rows and double its size, because the first values may be large.
  for (let size = 2; ; size = Math.min(PAGE_ROWS_MAX, 2 * size)) {
    if (size === PAGE_ROWS_MAX) await pause()
    const page = tables()[TABLE_NAMES[table]!].page(from, null, size)
    for (const { key, value } of page) if (!chunk.add(table, key, value)) return key
    if (page.length < size) return null
    from = `${page.at(-1)!.key}\0`
  }
}

function readCursor(cursor: string): [table: number, from: string] {
  const table = cursor === "" ? 0 : cursor.charCodeAt(0)
  if (table >= TABLE_NAMES.length)
    throw new OvlError("state_cursor_invalid", "cannot export the state: the cursor names no table")
  return [table, cursor.slice(1)]
}

class ChunkWriter {
  #bytes = Buffer.allocUnsafe(STATE_PIECE_MAX_BYTES)
  #length = HEAD_BYTES

  /** Adds a row to the chunk. Returns false if the row does not fit. An empty chunk takes a row of any size. */
  add(table: number, key: string, value: Uint8Array): boolean {
    const end = this.#length + ROW_HEAD_BYTES + key.length + value.length
    if (end > this.#bytes.length) {
      if (this.#length > HEAD_BYTES) return false
      this.#bytes = Buffer.allocUnsafe(end)
    }
    const bytes = this.#bytes
    const at = this.#length
    bytes[at] = table
    bytes[at + 1] = key.length >>> 8
    bytes[at + 2] = key.length & 255
    setUint32(bytes, at + 3, value.length)
    bytes.write(key, at + ROW_HEAD_BYTES, "latin1")
    bytes.set(value, at + ROW_HEAD_BYTES + key.length)
    this.#length = end
    return true
  }

  finish(): Uint8Array {
    const bytes = this.#bytes.subarray(0, this.#length)
    bytes[0] = VERSION
    setUint32(bytes, 1, Bun.hash.crc32(bytes.subarray(HEAD_BYTES)))
    return new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length)
  }
}

function damaged(): OvlError {
  return new OvlError("state_piece_damaged", "cannot import the state: a chunk was damaged in transit")
}

function tooNew(what: string): OvlError {
  return new OvlError("state_too_new", `cannot import the state: this version of ovl does not know ${what}`, {
    hint: "upgrade this node",
  })
}
