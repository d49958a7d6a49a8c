/** ovl's keys in etcd, and the formats of their values. docs/development/internals/etcd.md has the table. */
import * as z from "zod"
import { ByteReader, ByteWriter, getUint48, setUint48 } from "../../base/bytes.ts"
import { parseJson } from "../../base/json.ts"
import type { LogPosition } from "../../model/store/log-position.ts"
import { tooNew } from "../replicated/raft-rows.ts"
import type { Gateway, KeyValue } from "./gateway.ts"

export const FORMAT = 1
/** The most bytes of a batch in one record: far below etcd's 1.5 MiB, because records are read in pages. */
const RECORD_PART_MAX_BYTES = 262_144
/**
 * A record uses up one record number for each this many bytes, and its key has the last of these numbers. A range of
 * numbers therefore bounds the size of a read.
 */
export const BYTES_PER_NUMBER = 8_192
/** The most former terms that a `Position` lists. */
const FORMER_TERMS_MAX = 32

export function keysOf(prefix: string) {
  const root = `${prefix}/@`
  const digits = (number: number) => String(number).padStart(16, "0")
  const folder = (name: string) => [`${root}${name}/`, `${root}${name}0`] as const
  return {
    prefix,
    all: [root, `${prefix}/A`] as const,
    log: folder("log"),
    record: (number: number) => `${root}log/${digits(number)}`,
    meta: folder("meta"),
    owner: `${root}meta/cluster`,
    head: `${root}meta/head`,
    servers: folder("meta/servers"),
    server: (nodeId: string) => `${root}meta/servers/${nodeId}`,
    snapshot: `${root}meta/snapshot`,
    states: folder("state"),
    state: (id: string) => folder(`state/${id}`),
    chunk: (id: string, number: number) => `${root}state/${id}/${digits(number)}`,
  }
}
export type Keys = ReturnType<typeof keysOf>

/** Identifies a record of the log. `chain` is a hash of the record and of all records before it. */
export interface RecordId {
  record: number
  chain: string
}

/** The end of a batch in the log. */
const positionSchema = z.object({
  /** The id of the log, which is chosen when the prefix is claimed. */
  logId: z.string(),
  record: z.int(),
  chain: z.string(),
  /** The index of the last log entry up to this position. `bytes` is the size of all log records up to it. */
  index: z.int(),
  bytes: z.int(),
  term: z.int(),
  /** The server that was elected for the term, and its lease. */
  leader: z.string(),
  lease: z.string(),
  /** The lease and the last record of each former term, the latest first. */
  formerTerms: z.array(z.tuple([z.string(), z.int()])),
})
export type Position = z.infer<typeof positionSchema>
type Elected = Pick<Position, "leader" | "lease">

export function firstPosition(logId: string): Position {
  return { logId, record: 0, chain: logId, index: 0, bytes: 0, term: 0, leader: "", lease: "", formerTerms: [] }
}

/** Returns the fields of a log position that change when the server `elected` becomes the leader of the next term. */
export function nextTerm({ term, lease, record, formerTerms }: Position, elected: Elected): Partial<Position> {
  const ended: [string, number] = [lease, record]
  return { ...elected, term: term + 1, formerTerms: [ended, ...formerTerms].slice(0, FORMER_TERMS_MAX) }
}

/**
 * Whether the log that ends at the position `later` may contain the position `own`; true also if `own` is too many
 * terms ago to tell. A leader does not continue its term on an etcd that has lost records, so equal leases mean equal
 * records.
 */
export function mayDescend(later: Position, own: LogPosition): boolean {
  if (later.term < own.term) return false
  const term = [[later.lease, later.record] as const, ...later.formerTerms][later.term - own.term]
  return !term || (term[0] === own.lease && term[1] >= own.record)
}

const ownerSchema = z.object({ format: z.int(), clusterId: z.string(), logId: z.string() })
const snapshotSchema = z.object({ id: z.string(), chunks: z.int(), position: positionSchema })
export type Snapshot = z.infer<typeof snapshotSchema>

const HASH_CHARS = 16

/** Returns a checksum that detects damage, but not forgery. */
function hashOf(data: string | Uint8Array, seed = 0n): string {
  return Bun.hash.xxHash64(data, seed).toString(16).padStart(HASH_CHARS, "0")
}

/** Encodes a value as JSON with a hash in front, so that a change by hand is detected. */
export function sealed(value: object): string {
  const json = JSON.stringify(value)
  return `${hashOf(json)} ${json}`
}

function unsealed<T>(schema: z.ZodType<T>, found: KeyValue | undefined): T | null {
  const text = found?.value.toString() ?? ""
  const json = text.slice(HASH_CHARS + 1)
  return text === `${hashOf(json)} ${json}` ? parseJson(schema, json) : null
}

const headSchema = z.object({ record: z.int(), chain: z.string() })
export const headValue = ({ record, chain }: RecordId): string => sealed({ record, chain })

/**
 * Reads the owner, head, snapshot and server keys at one revision. A value that is missing or damaged is null. Throws
 * `log_too_new`.
 */
export async function readOverview(gateway: Gateway, keys: Keys) {
  const { found } = await gateway.range(keys.meta)
  const byKey = new Map(found.map((each) => [each.key, each]))
  const owner = unsealed(ownerSchema, byKey.get(keys.owner))
  if (owner && owner.format !== FORMAT) throw tooNew(`prefix ${keys.prefix} in etcd`)
  const [folder] = keys.servers
  const servers = found.flatMap(({ key, lease }) =>
    lease && key.startsWith(folder) ? [[key.slice(folder.length), lease] as const] : [],
  )
  return {
    owner,
    head: unsealed(headSchema, byKey.get(keys.head)),
    snapshot: unsealed(snapshotSchema, byKey.get(keys.snapshot)),
    /** The servers' leases, by node id. */
    servers: new Map(servers),
    revisionOf: (key: string) => byKey.get(key)?.modRevision,
  }
}
export type Overview = Awaited<ReturnType<typeof readOverview>>

/** Encodes a chunk of a snapshot, with a hash of the chunk and its key in front. */
export function encodeChunk(key: string, chunk: Uint8Array): Buffer {
  return Buffer.concat([Buffer.from(hashOf(chunk, Bun.hash.xxHash64(key))), chunk])
}

/** Returns the chunk of a snapshot in a value, or null if the value is damaged. */
export function decodeChunk(key: string, value: Buffer): Uint8Array | null {
  const chunk = value.subarray(HASH_CHARS)
  return value.equals(encodeChunk(key, chunk)) ? chunk : null
}

// The layout of a record: its chain hash, the previous chain hash, u48 number, u8 flags, and a part of a batch.
const NUMBER_AT = 2 * HASH_CHARS
const FLAGS_AT = NUMBER_AT + 6
const FIRST_PART = 1
const LAST_PART = 2

export interface LogRecord extends RecordId {
  previous: RecordId
  isFirst: boolean
  isLast: boolean
  part: Uint8Array
  value: Uint8Array
}

const numbersOf = (part: Uint8Array): number => Math.ceil(part.length / BYTES_PER_NUMBER)

/** Splits a batch into the records that follow the record `after`. */
export function* recordsOf(batch: Uint8Array, after: RecordId): Generator<LogRecord> {
  for (let at = 0, before = after; at < batch.length; at += RECORD_PART_MAX_BYTES) {
    const part = batch.subarray(at, at + RECORD_PART_MAX_BYTES)
    const value = Buffer.allocUnsafe(FLAGS_AT + 1 + part.length)
    value.write(before.chain, HASH_CHARS, "latin1")
    setUint48(value, NUMBER_AT, before.record + numbersOf(part))
    value[FLAGS_AT] = (at === 0 ? FIRST_PART : 0) | (at + part.length === batch.length ? LAST_PART : 0)
    value.set(part, FLAGS_AT + 1)
    value.write(hashOf(value.subarray(HASH_CHARS)), 0, "latin1")
    const record = decodeRecord(value)!
    before = record
    yield record
  }
}

/** Decodes a record of the log, or returns null if the value is damaged. */
export function decodeRecord(value: Buffer): LogRecord | null {
  const chain = value.toString("latin1", 0, HASH_CHARS)
  if (value.length <= FLAGS_AT || chain !== hashOf(value.subarray(HASH_CHARS))) return null
  const record = getUint48(value, NUMBER_AT)
  const part = value.subarray(FLAGS_AT + 1)
  return {
    record,
    chain,
    previous: { record: record - numbersOf(part), chain: value.toString("latin1", HASH_CHARS, NUMBER_AT) },
    isFirst: (value[FLAGS_AT]! & FIRST_PART) !== 0,
    isLast: (value[FLAGS_AT]! & LAST_PART) !== 0,
    part,
    value,
  }
}

/** What is appended at once: commands, or the leader of the next term. */
export interface Batch {
  commands: Uint8Array[]
  elected?: Elected
}

const COMMANDS = 1
const ELECTION = 2

export function encodeBatch({ commands, elected }: Batch): Uint8Array {
  const to = new ByteWriter(256)
  to.uint8(elected ? ELECTION : COMMANDS)
  if (elected) for (const text of [elected.leader, elected.lease]) to.text(text)
  else to.list(commands, (_, command) => to.bytes(command))
  return to.done()
}

/** Decodes a batch. An election becomes one entry without a command, as in Raft. Throws `log_too_new`. */
export function decodeBatch(bytes: Uint8Array): Batch {
  const unknown = () => tooNew("a record in etcd")
  const from = new ByteReader(bytes, unknown)
  const kind = from.uint8()
  if (kind === COMMANDS) return { commands: from.list(4, () => from.bytes()) }
  if (kind === ELECTION) return { commands: [new Uint8Array()], elected: { leader: from.text(), lease: from.text() } }
  throw unknown()
}
