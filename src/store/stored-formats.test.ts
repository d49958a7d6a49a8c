/** Pins the bytes on disk and between servers: servers of other releases read them, and a released server's data opens. */
import { expect, test } from "bun:test"
import { encodeKv, encodeKvResult, encodeTransactionResult } from "./forwarding/codec.ts"
import { encodeLogRow, encodeMembers, encodeNumbers, logKey } from "./replicated/raft-rows.ts"
import { exportStateChunk } from "./replicated/state-chunks.ts"
import { encodeEntryBody, encodeJson, encodeRow } from "./snapshot/format.ts"
import { encodeCommand } from "./state/command-codec.ts"
import { kvCommand } from "./state/commands.ts"
import { encodeEntry, encodeHeader, encodeLease, encodeRevision, encodeSession } from "./state/rows.ts"
import type { Entry, SessionSpec } from "./store.ts"
import { memoryTables } from "./tables/tables.ts"
import { decodeMemberChange, encodeMemberChange } from "./replicated/member-changes.ts"

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex")
const value = Uint8Array.of(0, 1, 255)
const entry: Entry = {
  key: "k\xff",
  value,
  flags: 0x0123456789abcdefn,
  createRevision: 2 ** 40 + 1,
  modRevision: 2 ** 47,
  lockIndex: 3,
  lease: "s1",
}
const session: SessionSpec = {
  id: "s1",
  name: "n",
  node: "host",
  behavior: "delete",
  lockDelayMs: 15_000,
  ttl: "10s",
  ttlMs: 10_000,
  checks: ["serfHealth"],
}

test("rows of the state", () => {
  expect(hex(encodeEntry(entry))).toBe("170100000000018000000000000123456789abcdef0000000000030273310001ff")
  expect(hex(encodeEntry({ ...entry, flags: 0n, lockIndex: 0, lease: null }))).toBe("100100000000018000000000000001ff")
  expect(hex(encodeLease({ ttlMs: 10_000, grantRevision: 7 }))).toBe("10000000000007000000002710")
  expect(hex(encodeSession({ ...session, createRevision: 1, modRevision: 2 }))).toBe(
    "207b226964223a227331222c226e616d65223a226e222c226e6f6465223a22686f7374222c226265686176696f72223a2264656c657465222c226c6f636b44656c61794d73223a31353030302c2274746c223a22313073222c2274746c4d73223a31303030302c22636865636b73223a5b22736572664865616c7468225d2c226372656174655265766973696f6e223a312c226d6f645265766973696f6e223a327d",
  )
  expect(hex(encodeHeader({ revision: 2 ** 33, time: 1_795_420_800_123, graves: 9 }))).toBe(
    "1000020000000001a2076b447b000000000009",
  )
  expect(hex(encodeRevision(2 ** 41 + 5))).toBe("020000000005")
})

test("commands in the log", () => {
  const at = 1_795_420_800_123
  const verbs = [
    { verb: "cas", key: "a\xff", value, flags: 7n, index: 3 } as const,
    { verb: "check-index", key: "a", index: -1.5 } as const,
    { verb: "lock", key: "a", value, flags: 2n ** 64n - 1n, session: "é" } as const,
  ]
  expect(hex(encodeCommand({ type: "kv", at, verbs }, 64))).toBe(
    "01010001a2076b447b00000003010000000261ff000000030001ff0000000000000007000000000000030a00000001610100000008000000000000f8bf020000000161000000030001ffffffffffffffffff00000002c3a9",
  )
  const operations = [
    { op: "put", key: "a", value, flags: 1n, lease: "l" } as const,
    { op: "delete", key: "b" } as const,
  ]
  const compare = [
    { key: "a", modRevision: 2 ** 47 },
    { lease: "l", exists: true },
  ]
  expect(hex(encodeCommand({ type: "transaction", at, compare, operations }, 64))).toBe(
    "01000001a2076b447b000000020200000001610080000000000000000000016c0100000002000000000161030000000000000001000000016c000000030001ff010000000162",
  )
  expect(hex(encodeCommand({ type: "open", at, session }, 64))).toBe(
    "01040001a2076b447b0000007e7b226964223a227331222c226e616d65223a226e222c226e6f6465223a22686f7374222c226265686176696f72223a2264656c657465222c226c6f636b44656c61794d73223a31353030302c2274746c223a22313073222c2274746c4d73223a31303030302c22636865636b73223a5b22736572664865616c7468225d7d",
  )
})

test("rows of the log", () => {
  expect(Buffer.from(logKey(2 ** 30 + 7), "latin1").toString("hex")).toBe("000040000007")
  expect(hex(encodeLogRow({ term: 2 ** 33 + 1, index: 2 ** 34, type: "command", data: value }))).toBe(
    "d8dd62f301000002000000010001ff",
  )
  const numbers = {
    persistent: { term: 5, votedFor: 2 ** 47 + 1, commitIndex: 100 },
    applied: { index: 99, term: 4 },
    base: { index: 10, term: 1 },
    lastIndex: 2 ** 35,
    logBytes: 12_345,
    cycle: 0,
  }
  expect(hex(encodeNumbers(numbers))).toBe(
    "4f9fe3a00100000000000580000000000100000000006400000000006300000000000400000000000a000000000001000800000000000000003039",
  )
  const members = { voters: [1], learners: [], nodes: new Map([[1, "a1"]]), removed: new Set([2]) }
  expect(hex(encodeMembers(members))).toBe(
    "848c643c01000000837b22636f6e665374617465223a7b22766f74657273223a5b315d2c22766f746572734f7574676f696e67223a5b5d2c226c6561726e657273223a5b5d2c226c6561726e6572734e657874223a5b5d2c226175746f4c65617665223a66616c73657d2c226e6f646573223a5b5b312c226131225d5d2c2272656d6f766564223a5b325d7d",
  )
})

test("a change of the members", () => {
  const change = { type: "addLearnerNode", id: 7, nodeId: "07ab" } as const
  const data = Buffer.from('{"transition":"auto","changes":[{"type":"addLearnerNode","node":7}],"context":"07ab"}')
  const entry = { index: 3, term: 2, type: "memberChange", data } as const
  expect([hex(encodeMemberChange(change)), decodeMemberChange(entry)]).toEqual([hex(data), change])
  expect(hex(encodeLogRow(entry).subarray(4, 12))).toBe("0102000000000002")
})

test("calls between servers", () => {
  expect(hex(encodeKv(kvCommand([{ verb: "delete", key: "kv/a" }], 0), { root: "kv/" }))).toBe(
    "000000036b762f000000160101000000000000000000000104000000046b762f61",
  )
  expect(hex(encodeTransactionResult({ succeeded: true, revision: 2 ** 40, failed: -1, changed: [1, 0] }))).toBe(
    "010101000000000000000000000000000002000000000001000000000000",
  )
  expect(hex(encodeKvResult({ ok: true, revision: 9, results: [{ index: 0, entry }] }))).toBe(
    "010100000000000900000001000000000000000000026bff000000030001ff0123456789abcdef01000000000180000000000000000000000301000000027331",
  )
})

test("snapshots and the state sent to a server that lags", async () => {
  expect(hex(encodeRow("e", encodeEntryBody(entry)))).toBe(
    "6500000027000000026bff170100000000018000000000000123456789abcdef0000000000030273310001ff",
  )
  expect(hex(encodeRow("z", encodeJson({ keys: 1, sessions: 0 })))).toBe(
    "7a000000177b226b657973223a312c2273657373696f6e73223a307d",
  )
  const tables = memoryTables()
  tables.entries.put("k\xff", value)
  tables.meta.put("state", value)
  const chunk = await exportStateChunk(
    () => tables,
    "",
    async () => {},
  )
  expect(hex(chunk.bytes)).toBe("012f796a520000050000000373746174650001ff010002000000036bff0001ff")
})
