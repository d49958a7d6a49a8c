import { expect, test } from "bun:test"
import { attemptOf, HistoryRecorder, type StaleRead } from "./recorder.ts"
import { judgeStale } from "./stale-reads.ts"

const attempts = new Map([
  [attemptOf("k", "old"), { invokedAt: 1 }],
  [attemptOf("k", "new"), { invokedAt: 5 }],
])

function read(
  value: string | null,
  revision: number | null,
  at: [number, number],
  more: Partial<StaleRead> = {},
): StaleRead {
  return {
    source: "a#1",
    key: "k",
    value,
    revision,
    index: revision ?? 0,
    invokedAt: at[0],
    returnedAt: at[1],
    line: 2,
    ...more,
  }
}

const verdict = (...stale: StaleRead[]) => judgeStale({ stale, attempts })

test("old values pass, also from another node or after a restart", () => {
  expect(verdict(read("new", 9, [6, 7]), read("old", 3, [8, 9], { source: "b#1" }))).toEqual([])
  expect(verdict(read("new", 9, [6, 7]), read("old", 3, [8, 9], { source: "a#2" }))).toEqual([])
})

test("a regression within one run of a node is a violation, unless the reads overlapped", () => {
  expect(verdict(read("new", 9, [6, 7]), read("old", 3, [8, 9]))[0]).toContain('"old" of revision 3: after stale read')
  expect(verdict(read("new", 9, [6, 9]), read("old", 3, [8, 10]))).toEqual([])
})

test("a missing key has the revision of the answering state", () => {
  expect(verdict(read("new", 9, [6, 7]), read(null, null, [8, 9], { index: 12 }))).toEqual([])
  expect(verdict(read("new", 9, [6, 7]), read(null, null, [8, 9], { index: 4 }))).toHaveLength(1)
})

test("a value that was not sent yet, or never, is a violation", () => {
  expect(verdict(read("new", 9, [2, 3]))[0]).toContain("before that write was sent")
  expect(verdict(read("odd", 9, [2, 3]))[0]).toContain("no client wrote that value")
})

test("reads between the same two lines of the history keep their order", () => {
  const verdictOf = (...indexes: number[]) => {
    const recorder = new HistoryRecorder()
    for (const index of indexes)
      recorder.staleRead({ source: "a#1", key: "k", value: null, revision: null, index, invokedAt: recorder.tick() })
    return judgeStale(recorder)
  }
  expect(verdictOf(484, 486)).toEqual([])
  expect(verdictOf(486, 484)).toHaveLength(1)
})
