import { describe, expect, test } from "bun:test"
import { readFileSync } from "node:fs"
import { join } from "node:path"
import * as fc from "fast-check"
import { OvlError } from "../../base/errors.ts"
import type { Message } from "../../raft/messages.ts"
import type { Entry } from "../../raft/types.ts"
import { decodeRaftMessage, encodeRaftMessage, raftMessageLength } from "./message-codec.ts"

const number = fc.oneof(fc.nat(), fc.maxSafeNat())
const ids = fc.array(fc.integer({ min: 1, max: 2 ** 48 - 1 }), { maxLength: 5 })
const data = fc.uint8Array({ maxLength: 40 })

const entryId = fc.record({ index: number, term: number })
const entry = fc.record({ index: number, term: number, type: fc.constantFrom("command", "memberChange"), data })
const snapshot = fc.record({
  index: number,
  term: number,
  configuration: fc.record({ voters: ids, learners: ids }),
  data,
})

const ofType = <T extends Message["type"]>(type: T) => ({
  type: fc.constant(type),
  from: number,
  to: number,
  term: number,
})

const positive = fc.integer({ min: 1, max: 2 ** 48 - 1 })
const acknowledged = fc.option(fc.record({ server: positive, index: number }), { nil: undefined })
const commitTerm = fc.option(positive, { nil: undefined })
const mark = fc.constantFrom(true as const, undefined)

const messages = fc.oneof(
  fc.record({
    ...ofType("appendEntries"),
    previous: entryId,
    entries: fc.array(entry, { maxLength: 5 }),
    leaderCommit: number,
  }),
  fc.record({ ...ofType("appendAccepted"), matchIndex: number }),
  fc.record({ ...ofType("appendRejected"), previousIndex: number, hint: entryId }),
  fc.record({ ...ofType("requestVote"), acknowledged, lastEntry: entryId, isTransfer: fc.boolean() }),
  fc.record({ ...ofType("voteResponse"), acknowledged, isGranted: fc.boolean() }),
  fc.record({ ...ofType("requestPreVote"), acknowledged, lastEntry: entryId }),
  fc.record({ ...ofType("preVoteResponse"), acknowledged, isGranted: fc.boolean() }),
  fc.record({ ...ofType("installSnapshot"), snapshot }),
  fc.record({ ...ofType("heartbeat"), acknowledged, commitTerm, isSlow: mark, leaderCommit: number, round: number }),
  fc.record({ ...ofType("heartbeatResponse"), acceptsSlow: mark, round: number }),
  fc.record({
    ...ofType("heartbeatResponse"),
    round: number,
    room: fc.record({ keyBytes: number, recordBytes: number, isCrowded: fc.boolean() }),
  }),
  fc.record({ ...ofType("timeoutNow") }),
  fc.record({ ...ofType("readIndex"), id: number }),
  fc.record({ ...ofType("readIndexResponse"), id: number, index: number }),
) satisfies fc.Arbitrary<Message>

const ROUTE = { from: 1, to: 2 ** 48 - 1, term: 3 }
const EIGHTH = { index: 8, term: 2 }
const ninth = (data: Uint8Array): Entry => ({ index: 9, term: 3, type: "command", data })

function append(entries: Entry[] = [], leaderCommit = 7): Message {
  return { ...ROUTE, type: "appendEntries", previous: EIGHTH, entries, leaderCommit }
}

/** Decodes the bytes, and returns "a message" on success, or else the error's code or text. */
function verdict(bytes: Uint8Array): string {
  try {
    decodeRaftMessage(bytes)
    return "a message"
  } catch (thrown) {
    return thrown instanceof OvlError ? thrown.code : `threw ${thrown}`
  }
}

describe("Raft message codec", () => {
  test("encodes and decodes every message, with the announced length", async () => {
    await fc.assert(
      fc.property(messages, (sent) => {
        const bytes = encodeRaftMessage(sent)
        expect(bytes.length).toBe(raftMessageLength(sent))
        expect(decodeRaftMessage(bytes)).toEqual(sent)
      }),
      { numRuns: 500 },
    )
  })

  test("every message has the bytes that 0.2.0 sends", () => {
    const data = new Uint8Array([0xab])
    const configuration = { voters: [1, 4], learners: [5] }
    const sent: Message[] = [
      append([ninth(data), { index: 10, term: 3, type: "memberChange", data }]),
      { ...ROUTE, type: "appendAccepted", matchIndex: 8 },
      { ...ROUTE, type: "appendRejected", previousIndex: 8, hint: { index: 5, term: 2 } },
      { ...ROUTE, type: "requestVote", lastEntry: EIGHTH, isTransfer: true },
      { ...ROUTE, type: "voteResponse", isGranted: false },
      { ...ROUTE, type: "requestPreVote", lastEntry: EIGHTH },
      { ...ROUTE, type: "preVoteResponse", isGranted: true },
      { ...ROUTE, type: "installSnapshot", snapshot: { ...EIGHTH, configuration, data } },
      { ...ROUTE, type: "heartbeat", leaderCommit: 7, round: 6 },
      { ...ROUTE, type: "heartbeatResponse", round: 6 },
      { ...ROUTE, type: "timeoutNow" },
      { ...ROUTE, type: "readIndex", term: 0, id: 6 },
      { ...ROUTE, type: "readIndexResponse", id: 6, index: 8 },
    ]
    const lines = readFileSync(join(import.meta.dir, "testdata/messages-0.2.0.base64"), "utf8")
      .trim()
      .split("\n")
    expect(sent.map((message) => encodeRaftMessage(message).toBase64())).toEqual(lines)
    expect(lines.map((line) => decodeRaftMessage(Uint8Array.fromBase64(line)))).toEqual(sent)
  })

  test("decoded entries are copies, so the frame can be reused", () => {
    const frame = Buffer.from(encodeRaftMessage(append([ninth(new Uint8Array([1, 2, 3]))])))
    const got = decodeRaftMessage(frame)
    frame.fill(0)
    const kept = got.type === "appendEntries" ? got.entries[0]?.data : undefined
    expect([kept, kept?.buffer.byteLength]).toEqual([new Uint8Array([1, 2, 3]), 3])
  })

  test("truncated messages and trailing bytes are refused", async () => {
    await fc.assert(
      fc.property(messages, fc.double({ min: 0, max: 1, noNaN: true, maxExcluded: true }), (sent, share) => {
        const bytes = encodeRaftMessage(sent)
        expect(verdict(bytes.subarray(0, Math.floor(share * bytes.length)))).toBe("raft_message_malformed")
        expect(verdict(Buffer.concat([bytes, Buffer.from([0])]))).toBe("raft_message_malformed")
      }),
      { numRuns: 300 },
    )
  })

  test("random and corrupted input only throws raft_message_malformed", async () => {
    const outcomes = ["a message", "raft_message_malformed"]
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 300 }), (bytes) => expect(outcomes).toContain(verdict(bytes))),
      { numRuns: 1_000 },
    )
    const places = fc.array(fc.tuple(fc.nat(), fc.integer({ min: 0, max: 255 })), { minLength: 1, maxLength: 4 })
    await fc.assert(
      fc.property(messages, places, (sent, changes) => {
        const bytes = encodeRaftMessage(sent)
        for (const [at, value] of changes) bytes[at % bytes.length] = value
        expect(outcomes).toContain(verdict(bytes))
      }),
      { numRuns: 1_000 },
    )
  })

  test("false lengths allocate no memory", () => {
    const bytes = encodeRaftMessage(append())
    const lying = (at: number) => {
      const changed = new Uint8Array(bytes)
      changed.set([0xff, 0xff, 0xff, 0xff], at)
      return verdict(changed)
    }
    // The two overwritten fields are the count of entries and the upper half of a 64-bit number in the header.
    expect([lying(bytes.length - 4), lying(3)]).toEqual(["raft_message_malformed", "raft_message_malformed"])
    const withEntry = encodeRaftMessage(append([ninth(new Uint8Array(1))]))
    withEntry.set([0xff, 0xff, 0xff, 0xff], withEntry.length - 5)
    expect(verdict(withEntry)).toBe("raft_message_malformed")
  })

  test("an unknown version, type or flag is refused", () => {
    const bytes = encodeRaftMessage({ ...ROUTE, type: "timeoutNow" })
    const changed = (at: number, value: number) =>
      verdict(Uint8Array.from(bytes, (byte, i) => (i === at ? value : byte)))
    expect([changed(0, 2), changed(1, 0), changed(1, 13), changed(1, 7), changed(2, 8), changed(2, 4)]).toEqual(
      Array(6).fill("raft_message_malformed"),
    )
  })

  test("a number that does not fit is not encoded", () => {
    expect(() => encodeRaftMessage(append([], Number.POSITIVE_INFINITY))).toThrow("53-bit")
  })
})
