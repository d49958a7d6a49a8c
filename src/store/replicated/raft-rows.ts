/**
 * Rows of the tables `log` (one row for each entry, by index) and `raft` (a row of numbers, written with almost every
 * commit, a row of servers, and one of their acknowledged indexes). Every row has a checksum over its key and content,
 * because LMDB pages have none and a damaged entry must never be applied.
 */
import { ByteReader, ByteWriter, setUint32, setUint48 } from "../../base/bytes.ts"
import { OvlError } from "../../base/errors.ts"
import type { Entry, EntryId, NodeId, PersistentState } from "../../raft/types.ts"
import { dataCorrupt } from "../tables/backend.ts"
import { counterKey } from "../tables/keys.ts"
import { dataForeign } from "../tables/lmdb-file-check.ts"
import type { IndexesByServer, Members } from "./raft-disk.ts"

export const NUMBERS_KEY = "numbers"
export const MEMBERS_KEY = "members"
/** The key of the row with the log index that each server has acknowledged. Its indexes are lower bounds. */
export const ACKNOWLEDGED_KEY = "acknowledged"

/** Checksum seeds of the rows of the `raft` table. A log row uses its index as the seed instead. */
const NUMBERS_CHECKSUM_SEED = 1
const MEMBERS_CHECKSUM_SEED = 2
const ACKNOWLEDGED_CHECKSUM_SEED = 3

const VERSION = 1
/** The version of the row with term, vote and log bounds while the write-ahead file may hold entries: data format 2. */
const VERSION_WITH_CYCLE = 2
/** The version of the row `numbers` of the `raft` table on a server whose log is in etcd. */
const VERSION_ON_ETCD = 128
/**
 * Stored in place of the number that marks the current records of the write-ahead file, to say that the file is not in
 * use, which is data format 1.
 */
export const NO_CYCLE = 0
const CHECKSUM_BYTES = 4
const NO_CHECKSUM = new Uint8Array(CHECKSUM_BYTES)
/** The entry types, indexed by their number in a log row. Number 1 is not used. */
const ENTRY_TYPES = ["command", undefined, "memberChange"] as const

/** Size of a log row's header: checksum, version, type and term. */
const ENTRY_HEAD_BYTES = CHECKSUM_BYTES + 8

/** Encodes a log index as a key of six big-endian bytes, so that the rows sort in log order. */
export const logKey = counterKey

export function encodeLogRow(entry: Entry): Uint8Array {
  const { data, term, index } = entry
  const row = new Uint8Array(ENTRY_HEAD_BYTES + data.length)
  row[CHECKSUM_BYTES] = VERSION
  row[CHECKSUM_BYTES + 1] = ENTRY_TYPES.indexOf(entry.type)
  setUint48(row, CHECKSUM_BYTES + 2, term)
  row.set(data, ENTRY_HEAD_BYTES)
  setUint32(row, 0, checksum(row, index))
  return row
}

/** Decodes a log row. Throws `data_corrupt` if it is missing or damaged, `log_too_new` if a later version wrote it. */
export function decodeLogRow(index: number, row: Uint8Array | undefined): Entry {
  const what = `entry ${index} of the log`
  if (row === undefined) throw dataCorrupt(what)
  const from = verifyRow(row, index, what)
  const type = ENTRY_TYPES[from.uint8()]
  if (type === undefined) throw tooNew(what)
  const term = from.uint48()
  return { term, index, type, data: Uint8Array.prototype.slice.call(row, ENTRY_HEAD_BYTES) }
}

/** The Raft state that is written with almost every commit. */
export interface Numbers {
  persistent: PersistentState
  applied: EntryId
  /** The last entry that was removed by compaction. */
  base: EntryId
  /** The last entry of the log, and the approximate size of all data in it. */
  lastIndex: number
  logBytes: number
  /** The number that marks the records of the write-ahead file that were written after this row. */
  cycle: number
}

export function encodeNumbers({ persistent, applied, base, lastIndex, logBytes, cycle }: Numbers): Uint8Array {
  const to = rowWriter(cycle === NO_CYCLE ? VERSION : VERSION_WITH_CYCLE)
  to.uint48(persistent.term)
  to.uint48(persistent.votedFor)
  to.uint48(persistent.commitIndex)
  for (const { index, term } of [applied, base]) {
    to.uint48(index)
    to.uint48(term)
  }
  to.uint48(lastIndex)
  to.uint48(logBytes)
  if (cycle !== NO_CYCLE) to.uint48(cycle)
  return withChecksum(to, NUMBERS_CHECKSUM_SEED)
}

export function decodeNumbers(row: Uint8Array): Numbers {
  if (readEtcdNumbers(row)) throw dataForeign("the data directory has a copy of a store in etcd, not an embedded store")
  const hasCycle = row[CHECKSUM_BYTES] === VERSION_WITH_CYCLE
  const from = verifyRow(row, NUMBERS_CHECKSUM_SEED, "the state of the log", hasCycle ? VERSION_WITH_CYCLE : VERSION)
  const persistent = { term: from.uint48(), votedFor: from.uint48(), commitIndex: from.uint48() }
  const applied = { index: from.uint48(), term: from.uint48() }
  const base = { index: from.uint48(), term: from.uint48() }
  const log = { lastIndex: from.uint48(), logBytes: from.uint48() }
  return { persistent, applied, base, ...log, cycle: hasCycle ? from.uint48() : NO_CYCLE }
}

export function encodeEtcdNumbers(write: (to: ByteWriter) => void): Uint8Array {
  const to = rowWriter(VERSION_ON_ETCD)
  write(to)
  return withChecksum(to, NUMBERS_CHECKSUM_SEED)
}

/** Verifies the numbers row of a server on etcd and returns a reader for it; null for an embedded store's row. */
export function readEtcdNumbers(row: Uint8Array): ByteReader | null {
  if (row[CHECKSUM_BYTES] !== VERSION_ON_ETCD) return null
  return verifyRow(row, NUMBERS_CHECKSUM_SEED, "the position in etcd's log", VERSION_ON_ETCD)
}

/** The stored form of the Raft configuration. The empty lists and `autoLeave` never have another value. */
interface MembersRow {
  confState: {
    voters: readonly NodeId[]
    votersOutgoing: []
    learners: readonly NodeId[]
    learnersNext: []
    autoLeave: false
  }
  nodes: [NodeId, string][]
  removed: NodeId[]
}

export function encodeMembers(members: Members): Uint8Array {
  const to = rowWriter()
  to.text(membersText(members))
  return withChecksum(to, MEMBERS_CHECKSUM_SEED)
}

export function decodeMembers(row: Uint8Array): Members {
  return membersOfText(verifyRow(row, MEMBERS_CHECKSUM_SEED, "the list of servers").text())
}

/** Encodes the Raft configuration as JSON, which is stored in its row and also sent with a snapshot. */
export function membersText({ voters, learners, nodes, removed }: Members): string {
  return JSON.stringify({
    confState: { voters, votersOutgoing: [], learners, learnersNext: [], autoLeave: false },
    nodes: [...nodes],
    removed: [...removed],
  } satisfies MembersRow)
}

export function membersOfText(text: string): Members {
  const { confState, nodes, removed } = JSON.parse(text) as MembersRow
  return { voters: confState.voters, learners: confState.learners, nodes: new Map(nodes), removed: new Set(removed) }
}

export function encodeAcknowledged(indexes: IndexesByServer): Uint8Array {
  const to = rowWriter()
  to.list([...indexes], (_, [server, index]) => {
    to.uint48(server)
    to.uint48(index)
  })
  return withChecksum(to, ACKNOWLEDGED_CHECKSUM_SEED)
}

export function decodeAcknowledged(row: Uint8Array): IndexesByServer {
  const from = verifyRow(row, ACKNOWLEDGED_CHECKSUM_SEED, "the progress of the other servers")
  return new Map(from.list(12, () => [from.uint48(), from.uint48()] as const))
}

function rowWriter(version = VERSION): ByteWriter {
  const to = new ByteWriter(64)
  to.uint32(0)
  to.uint8(version)
  return to
}

function withChecksum(to: ByteWriter, seed: number): Uint8Array {
  const row = to.done()
  setUint32(row, 0, checksum(row, seed))
  return row
}

/**
 * Computes a row's CRC-32, with zeros in place of the checksum field. `seed` identifies the row's key, so that a row
 * under the wrong key fails the check.
 */
function checksum(row: Uint8Array, seed: number): number {
  return Bun.hash.crc32(row.subarray(CHECKSUM_BYTES), Bun.hash.crc32(NO_CHECKSUM, seed % 2 ** 32))
}

function verifyRow(row: Uint8Array, seed: number, what: string, version = VERSION): ByteReader {
  const from = new ByteReader(row, () => dataCorrupt(what))
  if (from.uint32() !== checksum(row, seed)) throw dataCorrupt(what)
  if (from.uint8() !== version) throw tooNew(what)
  return from
}

export function tooNew(what: string): OvlError {
  return new OvlError("log_too_new", `cannot read ${what}: a newer version of ovl wrote it`, {
    hint: "upgrade this server to the version of the others",
  })
}
