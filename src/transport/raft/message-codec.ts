/** Binary encoding of Raft messages; docs/development/internals/raft.md has the layout. */
import { unreachable } from "../../base/assert.ts"
import { ByteReader, ByteWriter, COPY_MAX_BYTES } from "../../base/bytes.ts"
import { OvlError } from "../../base/errors.ts"
import type { DiskRoom, Message } from "../../raft/messages.ts"
import { type Entry, type NodeId, NONE, type Snapshot } from "../../raft/types.ts"

/** Incremented when the encoding changes, together with the protocol version of the greeting. */
export const RAFT_MESSAGE_VERSION = 1

/** The number of each message type in the encoding. Numbers must never be reused, and 0 is reserved. */
const NUMBERS = {
  appendEntries: 1,
  appendAccepted: 2,
  appendRejected: 2,
  requestVote: 3,
  voteResponse: 4,
  requestPreVote: 5,
  preVoteResponse: 6,
  installSnapshot: 7,
  heartbeat: 8,
  heartbeatResponse: 9,
  timeoutNow: 10,
  readIndex: 11,
  readIndexResponse: 12,
} as const satisfies Record<Message["type"], number>
/** The entry types, indexed by their number in the encoding. Number 1 is not used. */
const ENTRY_TYPES = ["command", undefined, "memberChange"] as const

const REFUSAL = 1
const TRANSFER = 2
/** In a heartbeat, the bit of TRANSFER marks the slow pace. */
const SLOW = TRANSFER
const SNAPSHOT = 4
const FLAGS_END = 8

/** Encoded size of a server id, a term or an index. */
const NUMBER_BYTES = 8
const HEAD_BYTES = 3 + 8 * NUMBER_BYTES + 4
const ENTRY_HEAD_BYTES = 2 * NUMBER_BYTES + 1 + 4
/** Size of a snapshot's header: index, term, a zero byte, and the lengths of four lists and of the data. */
const SNAPSHOT_HEAD_BYTES = 2 * NUMBER_BYTES + 1 + 5 * 4

/** The fields of the message header whose meaning depends on the message type. */
interface Slots {
  flags: number
  logTerm: number
  index: number
  commit: number
  hint: number
  context: number
}

/** The length of the encoded message. */
export function raftMessageLength(message: Message): number {
  if (message.type === "appendEntries")
    return message.entries.reduce((sum, { data }) => sum + ENTRY_HEAD_BYTES + data.length, HEAD_BYTES)
  if (message.type !== "installSnapshot") return HEAD_BYTES
  const { configuration, data } = message.snapshot
  const members = configuration.voters.length + configuration.learners.length
  return HEAD_BYTES + SNAPSHOT_HEAD_BYTES + members * NUMBER_BYTES + data.length
}

export function encodeRaftMessage(message: Message): Uint8Array {
  const { flags = 0, logTerm = 0, index = 0, commit = 0, hint = 0, context = 0 } = slotsOf(message)
  const writer = new ByteWriter(raftMessageLength(message))
  writer.uint8(RAFT_MESSAGE_VERSION)
  writer.uint8(NUMBERS[message.type])
  writer.uint8(flags)
  for (const number of [message.to, message.from, message.term, logTerm, index, commit, hint, context])
    writer.uint53(number)
  writer.list(message.type === "appendEntries" ? message.entries : [], writeEntry)
  if (message.type === "installSnapshot") writeSnapshot(writer, message.snapshot)
  return writer.done()
}

function slotsOf(message: Message): Partial<Slots> {
  switch (message.type) {
    case "appendEntries":
      return { index: message.previous.index, logTerm: message.previous.term, commit: message.leaderCommit }
    case "appendAccepted":
      return { index: message.matchIndex }
    case "appendRejected":
      return { flags: REFUSAL, index: message.previousIndex, hint: message.hint.index, logTerm: message.hint.term }
    case "requestVote":
      return {
        flags: message.isTransfer ? TRANSFER : 0,
        index: message.lastEntry.index,
        logTerm: message.lastEntry.term,
        ...electionSlots(message),
      }
    case "requestPreVote":
      return { index: message.lastEntry.index, logTerm: message.lastEntry.term, ...electionSlots(message) }
    case "voteResponse":
    case "preVoteResponse":
      return { flags: message.isGranted ? 0 : REFUSAL, ...electionSlots(message) }
    case "installSnapshot":
      return { flags: SNAPSHOT }
    case "heartbeat":
      return {
        flags: message.isSlow ? SLOW : 0,
        commit: message.leaderCommit,
        context: message.round,
        logTerm: message.commitTerm,
        hint: message.acknowledged?.server,
        index: message.acknowledged?.index,
      }
    case "heartbeatResponse":
      return {
        context: message.round,
        logTerm: message.acceptsSlow ? 1 : 0,
        ...(message.room && roomSlots(message.room)),
      }
    case "timeoutNow":
      return {}
    case "readIndex":
      return { context: message.id }
    case "readIndexResponse":
      return { context: message.id, index: message.index }
    default:
      return unreachable(message)
  }
}

function electionSlots({ acknowledged }: Message): Partial<Slots> {
  return { hint: acknowledged?.server, commit: acknowledged?.index }
}

/** Decodes the acknowledged index from two header slots. */
function acknowledgedIn(server: NodeId, index: number): Pick<Message, "acknowledged"> {
  return server === NONE ? {} : { acknowledged: { server, index } }
}

/** Values of the slot `hint` in a heartbeat response that reports disk space. */
const ROOM = 1
const CROWDED_ROOM = 2

function roomSlots({ keyBytes, recordBytes, isCrowded }: DiskRoom): Partial<Slots> {
  return { hint: isCrowded ? CROWDED_ROOM : ROOM, index: keyBytes, commit: recordBytes }
}

function roomIn(hint: number, keyBytes: number, recordBytes: number): { room?: DiskRoom } {
  return hint === 0 ? {} : { room: { keyBytes, recordBytes, isCrowded: hint === CROWDED_ROOM } }
}

/** Decodes a message; the data of entries are copied. Throws only `raft_message_malformed` (kind invalid). */
export function decodeRaftMessage(bytes: Uint8Array): Message {
  // Read from a plain Uint8Array: slices of a Buffer are Buffers, which take several times longer to create.
  const plain = new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length)
  const reader = new ByteReader(plain, () => malformed("it is cut off"))
  const version = reader.uint8()
  if (version !== RAFT_MESSAGE_VERSION) throw malformed(`unknown version ${version}`)
  const message = readMessage(reader)
  if (!reader.isAtEnd) throw malformed("something follows its end")
  return message
}

function readMessage(reader: ByteReader): Message {
  const number = reader.uint8()
  const flags = reader.uint8()
  const hasSnapshot = (flags & SNAPSHOT) !== 0
  if (flags >= FLAGS_END || hasSnapshot !== (number === NUMBERS.installSnapshot)) throw malformed(`flags ${flags}`)
  const to = readNumber(reader)
  const from = readNumber(reader)
  const term = readNumber(reader)
  const logTerm = readNumber(reader)
  const index = readNumber(reader)
  const commit = readNumber(reader)
  const hint = readNumber(reader)
  const context = readNumber(reader)
  const entries = reader.list(ENTRY_HEAD_BYTES, readEntry)
  const entry = { index, term: logTerm }
  const isGranted = (flags & REFUSAL) === 0
  const isTransfer = (flags & TRANSFER) !== 0
  switch (number) {
    case NUMBERS.appendEntries:
      return { type: "appendEntries", from, to, term, previous: entry, entries, leaderCommit: commit }
    case NUMBERS.appendAccepted:
      return isGranted
        ? { type: "appendAccepted", from, to, term, matchIndex: index }
        : { type: "appendRejected", from, to, term, previousIndex: index, hint: { index: hint, term: logTerm } }
    case NUMBERS.requestVote:
      return { type: "requestVote", from, to, term, lastEntry: entry, isTransfer, ...acknowledgedIn(hint, commit) }
    case NUMBERS.voteResponse:
      return { type: "voteResponse", from, to, term, isGranted, ...acknowledgedIn(hint, commit) }
    case NUMBERS.requestPreVote:
      return { type: "requestPreVote", from, to, term, lastEntry: entry, ...acknowledgedIn(hint, commit) }
    case NUMBERS.preVoteResponse:
      return { type: "preVoteResponse", from, to, term, isGranted, ...acknowledgedIn(hint, commit) }
    case NUMBERS.installSnapshot:
      return { type: "installSnapshot", from, to, term, snapshot: readSnapshot(reader) }
    case NUMBERS.heartbeat: {
      const forDriver = { ...acknowledgedIn(hint, index), ...(logTerm > 0 && { commitTerm: logTerm }) }
      const pace = (flags & SLOW) !== 0 && { isSlow: true as const }
      return { type: "heartbeat", from, to, term, leaderCommit: commit, round: context, ...forDriver, ...pace }
    }
    case NUMBERS.heartbeatResponse: {
      const forDriver = { ...roomIn(hint, index, commit), ...(logTerm > 0 && { acceptsSlow: true as const }) }
      return { type: "heartbeatResponse", from, to, term, round: context, ...forDriver }
    }
    case NUMBERS.timeoutNow:
      return { type: "timeoutNow", from, to, term }
    case NUMBERS.readIndex:
      return { type: "readIndex", from, to, term, id: context }
    case NUMBERS.readIndexResponse:
      return { type: "readIndexResponse", from, to, term, id: context, index }
    default:
      throw malformed(`message type ${number} is not known`)
  }
}

function readNumber(reader: ByteReader): number {
  const value = reader.uint53()
  if (!Number.isSafeInteger(value)) throw malformed("a number is too large")
  return value
}

/** Reads a byte string into memory of its own, so that the received frame can be freed or reused. */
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
  const type = ENTRY_TYPES[reader.uint8()]
  if (type === undefined) throw malformed(`the type of entry ${index} is not known`)
  return { index, term, type, data: readData(reader) }
}

function writeSnapshot(writer: ByteWriter, { index, term, configuration, data }: Snapshot): void {
  writer.uint53(index)
  writer.uint53(term)
  writer.uint8(0)
  for (const ids of [configuration.voters, [], configuration.learners, []]) writer.list(ids, (to, id) => to.uint53(id))
  writer.bytes(data)
}

function readSnapshot(reader: ByteReader): Snapshot {
  const readIds = (): NodeId[] => reader.list(NUMBER_BYTES, readNumber)
  const index = readNumber(reader)
  const term = readNumber(reader)
  const zero = reader.uint8()
  const voters = readIds()
  const second = readIds()
  const learners = readIds()
  const fourth = readIds()
  if (zero + second.length + fourth.length > 0) throw malformed("its configuration has more than voters and learners")
  return { index, term, configuration: { voters, learners }, data: readData(reader) }
}

function malformed(why: string): OvlError {
  return new OvlError("raft_message_malformed", `cannot read a Raft message of another server: ${why}`, {
    hint: "run the same version of ovl on all servers",
  })
}
