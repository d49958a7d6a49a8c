/**
 * The write-ahead log: batches that only append entries, or change term and vote, are durable after one flush of a
 * preallocated file, where a commit of LMDB takes two. The next commit copies them into the tables.
 *
 * Each commit starts a cycle: it stores a new random number with the Raft state, and records are then written from the
 * start of the file again. Only records with that number count, so the commit that copies records also discards them.
 *
 * A record fills whole blocks, so that writing one never touches a block of an earlier one:
 *
 *     cycle (6 bytes) | size of the record (4) | numbers row | log rows | zeros | CRC-32 (4)
 */
import { ByteReader, ByteWriter, getUint32, getUint48, setUint32, setUint48 } from "../../base/bytes.ts"
import { OvlError } from "../../base/errors.ts"
import type { Entry } from "../../raft/types.ts"
import { WRITE_AHEAD_BYTES } from "../limits.ts"
import type { WriteAheadFile } from "../tables/backend.ts"
import { decodeNumbers, encodeLogRow, encodeNumbers, NO_CYCLE, type Numbers } from "./raft-rows.ts"

export const BLOCK_BYTES = 4_096
const SIZE_AT = 6
const HEAD_BYTES = SIZE_AT + 4
const CHECKSUM_BYTES = 4

export class WriteAheadLog {
  /** The log rows that are in the file and not in the tables, by index. */
  readonly rows = new Map<number, Uint8Array>()
  /**
   * The file offset of the next record. It is null until a commit starts a cycle: a recovered cycle is not continued.
   */
  #offset: number | null = null
  /** Whether `recover` dropped an incomplete last record. */
  hadTornTail = false

  constructor(private readonly file: WriteAheadFile) {}

  /**
   * Reads the records that follow the stored Raft state into `rows`, and returns the Raft state after the last record.
   * Throws `data_corrupt`.
   */
  recover(stored: Numbers): Numbers {
    const { cycle } = stored
    if (cycle === NO_CYCLE) return stored
    const bytes = this.file.read()
    if (bytes.length !== WRITE_AHEAD_BYTES)
      throw this.#damaged(`is missing or has the wrong size (${bytes.length} bytes, not ${WRITE_AHEAD_BYTES})`)
    let numbers = stored
    let end = 0
    for (let record = recordAt(bytes, end, cycle); record; record = recordAt(bytes, end, cycle)) {
      numbers = this.#load(record, numbers)
      end += record.length
    }
    // A record is written only after the one before it was flushed, so only the last one can be torn.
    for (let at = end + BLOCK_BYTES; at < bytes.length; at += BLOCK_BYTES)
      if (getUint48(bytes, at) === cycle) throw this.#damaged(`is damaged at byte ${end}, before its last record`)
    this.hadTornTail = end < bytes.length && getUint48(bytes, end) === cycle
    return numbers
  }

  /**
   * Writes a record, which the caller must flush. `entries` continue the log, and `numbers` is the Raft state after
   * them. Returns false if the file has no room in this cycle. Throws like `WriteAheadFile.write`.
   */
  append(numbers: Numbers, entries: readonly Entry[]): boolean {
    if (this.#offset === null) return false
    const rows = entries.map(encodeLogRow)
    const record = encodeRecord(numbers, rows, this.#offset)
    if (this.#offset + record.length > WRITE_AHEAD_BYTES) return false
    this.file.write(record, this.#offset)
    this.#offset += record.length
    for (const [at, { index }] of entries.entries()) this.rows.set(index, rows[at]!)
    return true
  }

  /** Forgets the entries of a failed write. The file may have a torn record, so the cycle ends. */
  dropAfter(lastIndex: number): void {
    for (const index of this.rows.keys()) if (index > lastIndex) this.rows.delete(index)
    this.endCycle()
  }

  /**
   * Stops appending. Call before a commit: if the commit fails, the disk may have either cycle, so no record may
   * follow.
   */
  endCycle(): void {
    this.#offset = null
  }

  /** Starts writing at the beginning of the file. Call when the commit that stores `rows` and this cycle is durable. */
  beginCycle(cycle: number): void {
    this.rows.clear()
    this.#offset = cycle === NO_CYCLE ? null : 0
  }

  #load(record: Uint8Array, before: Numbers): Numbers {
    const malformed = (): OvlError => this.#damaged(`has an invalid record after entry ${before.lastIndex}`)
    const from = new ByteReader(record.subarray(HEAD_BYTES), malformed)
    const numbers = decodeNumbers(from.bytes())
    const rows = from.list(4, () => from.bytes())
    if (numbers.lastIndex !== before.lastIndex + rows.length) throw malformed()
    for (const [at, row] of rows.entries()) this.rows.set(before.lastIndex + 1 + at, row)
    return numbers
  }

  #damaged(problem: string): OvlError {
    return new OvlError("data_corrupt", `cannot open the store: the write-ahead file ${this.file.path} ${problem}`, {
      hint: "do not delete the file: it holds acknowledged writes. Keep a copy of the data directory; then run `ovl node rm` for this server on another one, which removes its endpoints, and `ovl down --all` here, which stops its workloads and deletes its data, and join again; or, on the only server, restore a backup",
    })
  }
}

function encodeRecord(numbers: Numbers, rows: readonly Uint8Array[], offset: number): Uint8Array {
  const to = new ByteWriter(rows.reduce((sum, row) => sum + 4 + row.length, 128))
  to.bytes(encodeNumbers(numbers))
  to.list(rows, (_, row) => to.bytes(row))
  const body = to.done()
  const blocks = Math.ceil((HEAD_BYTES + body.length + CHECKSUM_BYTES) / BLOCK_BYTES)
  const record = new Uint8Array(blocks * BLOCK_BYTES)
  setUint48(record, 0, numbers.cycle)
  setUint32(record, SIZE_AT, record.length)
  record.set(body, HEAD_BYTES)
  setUint32(record, record.length - CHECKSUM_BYTES, checksum(record, offset))
  return record
}

/** Returns the record at `offset`, or null unless a complete record of this cycle starts there. */
function recordAt(bytes: Uint8Array, offset: number, cycle: number): Uint8Array | null {
  if (offset === bytes.length || getUint48(bytes, offset) !== cycle) return null
  const size = getUint32(bytes, offset + SIZE_AT)
  if (size === 0 || size % BLOCK_BYTES !== 0 || offset + size > bytes.length) return null
  const record = bytes.subarray(offset, offset + size)
  return getUint32(record, size - CHECKSUM_BYTES) === checksum(record, offset) ? record : null
}

/**
 * Computes a record's checksum. It is the last field, so that a write cut short by a full disk leaves no valid record.
 */
function checksum(record: Uint8Array, offset: number): number {
  return Bun.hash.crc32(record.subarray(0, -CHECKSUM_BYTES), offset)
}
