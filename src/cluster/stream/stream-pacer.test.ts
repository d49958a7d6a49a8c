import { expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import type { Change, ChangeBatch } from "../../model/catalog.ts"
import { HELD_CHANGES_MAX, PACER_TURN_MS, STREAMS_PER_TURN, StreamPacer, UNPACED_STREAMS_MAX } from "./stream-pacer.ts"

const batch = (revision: number, ...changes: Change[]): ChangeBatch => ({ revision, snapshot: false, changes })
const removal = (type: Change["type"], id: string): Change => ({ type, id, value: null })

/** Streams to the nodes n0, n1, ..., opened at revision 1. */
function open(count = UNPACED_STREAMS_MAX + 1, head = 1) {
  const clock = new ManualClock()
  const pacer = new StreamPacer(clock)
  const sent: string[] = []
  const streams = Array.from({ length: count }, (_, n) =>
    pacer.open(`n${n}`, ({ revision, changes }) =>
      sent.push([`n${n}`, revision, ...changes.map(({ id }) => id)].join(" ")),
    ),
  )
  for (const stream of streams) stream.push({ ...batch(1), opening: { head, networks: [] } })
  expect(sent.splice(0)).toHaveLength(count)
  return { clock, pacer, streams, push: streams[0]!.push, sent }
}

test("holds nothing while there are few streams", () => {
  const { streams, push, sent } = open()
  streams[1]!.close()
  push(batch(2))
  expect(sent).toEqual(["n0 2"])
})

test.each([removal("endpoint", "e"), removal("network", "red"), removal("node", "n0")])(
  "sends a change of $type $id at once, after the held ones",
  (change) => {
    const { push, sent } = open()
    push(batch(2, removal("alive", "a")))
    push(batch(3, removal("node", "b")))
    push(batch(4))
    expect(sent).toEqual([])
    push(batch(5, change))
    expect(sent).toEqual(["n0 4 a b", `n0 5 ${change.id}`])
  },
)

test("every open stream gets its turn, a few at a time", () => {
  const { clock, streams, sent } = open(100)
  for (const stream of streams) stream.push(batch(2))
  streams[0]!.close()
  clock.advance(PACER_TURN_MS)
  expect(sent).toHaveLength(STREAMS_PER_TURN)
  clock.advance(100 * PACER_TURN_MS)
  expect([new Set(sent).size, sent[0], clock.timers]).toEqual([99, "n1 2", 0])
})

test("a node gets the revision that it waits for: the head of a new stream, and the latest on a flush", () => {
  const { pacer, push, sent } = open(100, 3)
  for (const revision of [2, 3, 4, 5]) push(batch(revision))
  pacer.flush("n0")
  expect(sent).toEqual(["n0 3", "n0 5"])
})

test("holds a bounded number of changes", () => {
  const { push, sent } = open()
  for (let n = 0; n < 2 * HELD_CHANGES_MAX; n++) push(batch(2 + n, removal("alive", "a")))
  expect(sent).toHaveLength(2)
})
