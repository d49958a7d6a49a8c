import { expect, mock, test } from "bun:test"
import type { Entry } from "../../raft/types.ts"
import { decodeLogRow, encodeLogRow } from "./raft-rows.ts"

const ENTRY: Entry = { term: 3, index: 70_000, type: "command", data: new Uint8Array(100).fill(7) }

// LMDB returns a Buffer, which `Uint8Array.from` copies through its iterator. For megabytes, that outlasts an election timeout.
test("a stored row is neither iterated nor changed by reading it", () => {
  const row = Buffer.from(encodeLogRow(ENTRY))
  const iterate = mock(() => row.values())
  row[Symbol.iterator] = iterate
  expect(decodeLogRow(ENTRY.index, row)).toEqual(ENTRY)
  expect(iterate).not.toHaveBeenCalled()
  expect(row.equals(encodeLogRow(ENTRY))).toBe(true)
})

test("a change of any byte of a row is noticed", () => {
  const row = encodeLogRow(ENTRY)
  for (const at of row.keys()) expect(() => decodeLogRow(ENTRY.index, row.with(at, row[at]! ^ 1))).toThrow("damaged")
})
