/**
 * Binary encoding of Raft messages:
 *
 *     u8 version | u8 type | u8 flags | to, from, term, logTerm, index, commit, rejectHint, context: 8 bytes each
 *     | u32 number of entries | each: term, index: 8 bytes each, u8 type, u32 length, data
 *     | if flagged, the snapshot: index, term: 8 bytes each, u8 autoLeave,
 *       voters, outgoing voters, learners, next learners: u32 number, 8 bytes each; u32 length, data
 *
 * Only message types between servers have a number, so that local messages can be neither sent nor accepted. The same
 * holds for MsgTransferLeader, whose sender is another server: a transfer is requested by a call to the leader instead.
 * Numbers must never be reused.
 */
import { assert } from "../../base/assert.ts"
import { ByteReader, ByteWriter, COPY_MAX_BYTES } from "../../base/bytes.ts"
import { OvlError } from "../../base/errors.ts"
import type { Message, MessageType } from "../../raft/message.ts"
import type { ConfState, Entry, EntryType, NodeId, Snapshot } from "../../raft/types.ts"

/** Incremented when the encoding changes, together with the protocol version of the greeting. */
export const RAFT_MESSAGE_VERSION = 1

const TYPES: readonly MessageType[] = [
  "MsgProp",
  "MsgApp",
  "MsgAppResp",
  "MsgVote",
  "MsgVoteResp",
  "MsgPreVote",
  "MsgPreVoteResp",
  "MsgSnap",
  "MsgHeartbeat",
  "MsgHeartbeatResp",
  "MsgTimeoutNow",
  "MsgReadIndex",
  "MsgReadIndexResp",
]
const TYPE_NUMBERS = new Map(TYPES.map((type, number) => [type, number]))
const ENTRY_TYPES: readonly EntryType[] = ["EntryNormal", "EntryConfChange", "EntryConfChangeV2"]

const REJECT = 1
const FORCE = 2
const SNAPSHOT = 4
const FLAGS_END = 8

/** Ids, terms and indexes. */
const NUMBER_BYTES = 8
const HEAD_BYTES = 3 + 8 * NUMBER_BYTES + 4
const ENTRY_HEAD_BYTES = 2 * NUMBER_BYTES + 1 + 4

/** Whether the message is one between servers. */
export function isRaftWireMessage(message: Message): boolean {
  return TYPE_NUMBERS.has(message.type) && message.to > 0
}

/** The length of the encoded message. */
export function raftMessageLength({ entries, snapshot }: Message): number {
  let length = HEAD_BYTES
  for (const entry of entries) length += ENTRY_HEAD_BYTES + entry.data.length
  return snapshot === undefined ? length : length + snapshotLength(snapshot)
}

/** Encodes a message between servers; others fail an assertion. */
export function encodeRaftMessage(message: Message): Uint8Array {
  const type = TYPE_NUMBERS.get(message.type)
  assert(type !== undefined, "only messages between servers are sent")
  const writer = new ByteWriter(raftMessageLength(message))
  writer.uint8(RAFT_MESSAGE_VERSION)
  writer.uint8(type)
  writer.uint8((message.reject ? REJECT : 0) | (message.force ? FORCE : 0) | (message.snapshot ? SNAPSHOT : 0))
  writer.uint53(message.to)
  writer.uint53(message.from)
  writer.uint53(message.term)
  writer.uint53(message.logTerm)
  writer.uint53(message.index)
  writer.uint53(message.commit)
  writer.uint53(message.rejectHint)
  writer.uint53(message.context)
  writer.list(message.entries, writeEntry)
  if (message.snapshot) writeSnapshot(writer, message.snapshot)
  return writer.done()
}

/** Decodes a message; the data of entries are copied. Throws only `raft_message_malformed` (kind invalid). */
export function decodeRaftMessage(bytes: Uint8Array): Message {
  // Slices of a Buffer are Buffers, which take several times longer to create.
  const plain = new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length)
  const reader = new ByteReader(plain, () => malformed("it is cut off"))
  const version = reader.uint8()
  if (version !== RAFT_MESSAGE_VERSION) throw malformed(`unknown version ${version}`)
  const type = TYPES[readChoice(reader, TYPES.length, "message type")] as MessageType
  const flags = readChoice(reader, FLAGS_END, "a flag in")
  const to = readNumber(reader)
  const from = readNumber(reader)
  const term = readNumber(reader)
  const logTerm = readNumber(reader)
  const index = readNumber(reader)
  const commit = readNumber(reader)
  const rejectHint = readNumber(reader)
  const context = readNumber(reader)
  const entries = reader.list(ENTRY_HEAD_BYTES, readEntry)
  const snapshot = (flags & SNAPSHOT) === 0 ? undefined : readSnapshot(reader)
  if (!reader.isAtEnd) throw malformed("something follows its end")
  const [reject, force] = [(flags & REJECT) !== 0, (flags & FORCE) !== 0]
  return { type, to, from, term, logTerm, index, entries, commit, reject, rejectHint, snapshot, context, force }
}

function readNumber(reader: ByteReader): number {
  const value = reader.uint53()
  if (!Number.isSafeInteger(value)) throw malformed("a number is too large")
  return value
}

/** A byte below `end`. */
function readChoice(reader: ByteReader, end: number, what: string): number {
  const value = reader.uint8()
  if (value >= end) throw malformed(`${what} ${value} is not known`)
  return value
}

/** A copy in memory of its own, so that the received frame can be freed or reused. */
function readData(reader: ByteReader): Uint8Array {
  const data = reader.bytes()
  return data.length <= COPY_MAX_BYTES ? data : new Uint8Array(data)
}

function writeEntry(writer: ByteWriter, entry: Entry): void {
  writer.uint53(entry.term)
  writer.uint53(entry.index)
  writer.uint8(ENTRY_TYPES.indexOf(entry.type))
  writer.bytes(entry.data)
}

function readEntry(reader: ByteReader): Entry {
  const term = readNumber(reader)
  const index = readNumber(reader)
  const type = ENTRY_TYPES[readChoice(reader, ENTRY_TYPES.length, "entry type")] as EntryType
  return { term, index, type, data: readData(reader) }
}

function memberLists(conf: ConfState): (readonly NodeId[])[] {
  return [conf.voters, conf.votersOutgoing, conf.learners, conf.learnersNext]
}

function snapshotLength({ confState, data }: Snapshot): number {
  const lists = memberLists(confState).reduce((sum, list) => sum + 4 + list.length * NUMBER_BYTES, 0)
  return 2 * NUMBER_BYTES + 1 + lists + 4 + data.length
}

function writeSnapshot(writer: ByteWriter, { index, term, confState, data }: Snapshot): void {
  writer.uint53(index)
  writer.uint53(term)
  writer.uint8(confState.autoLeave ? 1 : 0)
  for (const list of memberLists(confState)) {
    writer.list(list, (to, id) => to.uint53(id))
  }
  writer.bytes(data)
}

function readSnapshot(reader: ByteReader): Snapshot {
  const index = readNumber(reader)
  const term = readNumber(reader)
  const autoLeave = readChoice(reader, 2, "a yes or no of") === 1
  const ids = () => reader.list(NUMBER_BYTES, readNumber)
  const confState: ConfState = {
    voters: ids(),
    votersOutgoing: ids(),
    learners: ids(),
    learnersNext: ids(),
    autoLeave,
  }
  return { index, term, confState, data: readData(reader) }
}

function malformed(why: string): OvlError {
  return new OvlError("raft_message_malformed", `cannot read a Raft message of another server: ${why}`, {
    kind: "invalid",
    hint: "run the same version of ovl on all servers",
  })
}
