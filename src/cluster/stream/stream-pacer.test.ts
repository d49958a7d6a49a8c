import { expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import { ClusterState, type Change, type ChangeBatch } from "../../model/cluster-state.ts"
import { endpointRecord, RED } from "../../overlay/fixture.ts"
import { LocatedBatch } from "./interest-filter.ts"
import {
  HELD_CHANGES_MAX,
  PACER_TURN_MS,
  type Receiver,
  STREAMS_PER_SLICE,
  STREAMS_PER_TURN,
  StreamPacer,
  UNPACED_STREAMS_MAX,
} from "./stream-pacer.ts"

const batch = (revision: number, ...changes: Change[]): ChangeBatch => ({ revision, snapshot: false, changes })
const removal = (type: Change["type"], id: string): Change => ({ type, id, value: null })
const onRed: Change = { type: "endpoint", id: "e", value: endpointRecord(1, RED, "elsewhere", "10.0.0.2/24") }

/**
 * Opens paced streams to the nodes n0, n1, ..., at revision 1. Only n0 subscribes to the network RED. `visits` lists
 * the number of the stream for each call of a receiver.
 */
function open(count = UNPACED_STREAMS_MAX + 1, select = (all: ChangeBatch) => all) {
  const clock = new ManualClock()
  const pacer = new StreamPacer(clock)
  const sent: string[] = []
  const visits: number[] = []
  const streams = Array.from({ length: count }, (_, n) => {
    const stream = pacer.open(`n${n}`, ({ revision, changes }) =>
      sent.push([`n${n}`, revision, ...changes.map(({ id }) => id)].join(" ")),
    )
    const push = (received: ChangeBatch) => {
      visits.push(n)
      receiver.revision = received.revision
      stream.push(select(received))
    }
    const receiver = {
      nodeId: `n${n}`,
      networks: n === 0 ? [RED] : [],
      revision: 1,
      receive: (located) => push(located.batch),
      receiveHeld: push,
    } satisfies Receiver
    stream.start(receiver)
    return stream
  })
  const before = new ClusterState()
  const publish = (revision: number, ...changes: Change[]) =>
    pacer.publish(new LocatedBatch(batch(revision, ...changes), before))
  return { clock, pacer, streams, publish, sent, visits, toFirst: () => sent.filter((line) => line.startsWith("n0 ")) }
}

test("holds nothing while there are few streams", () => {
  const { streams, publish, sent } = open()
  streams[1]!.close()
  publish(2)
  expect(sent).toHaveLength(UNPACED_STREAMS_MAX)
})

test.each([onRed, removal("endpoint", "e"), removal("network", "red"), removal("node", "n0")])(
  "sends a change of $type $id at once, after the held ones",
  (change) => {
    const { publish, sent, toFirst } = open()
    publish(2, removal("alive", "a"))
    publish(3, removal("node", "b"))
    publish(4)
    expect(sent).toEqual([])
    publish(5, change)
    expect(toFirst()).toEqual(["n0 3 a b", `n0 5 ${change.id}`])
  },
)

test("a revision visits only the streams of its nodes and networks", () => {
  const { publish, visits } = open(1_000)
  for (let revision = 2; revision < 100; revision++) publish(revision, removal("alive", "a"))
  publish(100, removal("alive", "n7"))
  publish(101, onRed)
  expect(visits).toEqual([7, 7, 0, 0])
})

test("a change for all nodes is sent in slices, and no later one overtakes it", () => {
  const count = 3 * STREAMS_PER_SLICE
  const { clock, pacer, publish, sent } = open(count)
  publish(2, removal("network", "red"))
  publish(3, removal("alive", "a"))
  expect(sent).toHaveLength(STREAMS_PER_SLICE)
  const last = `n${count - 1}`
  pacer.flush(last)
  expect(sent.slice(-2)).toEqual([`${last} 2 red`, `${last} 3 a`])
  clock.advance(1)
  expect(sent.filter((line) => line.endsWith(" 2 red"))).toHaveLength(count)
})

test("every open stream gets its turn, a few at a time", () => {
  const { clock, streams, publish, sent } = open(100)
  publish(2)
  streams[0]!.close()
  clock.advance(PACER_TURN_MS)
  expect(sent).toHaveLength(STREAMS_PER_TURN)
  clock.advance(100 * PACER_TURN_MS)
  expect([sent.length, new Set(sent).size, sent[0], clock.timers]).toEqual([99, 99, "n1 2", 0])
})

test("a revision that is empty for a limited node waits for its turn", () => {
  const { clock, publish, sent } = open(100, (all) => ({ ...all, changes: [] }))
  publish(2, removal("network", "red"))
  publish(3, removal("network", "green"))
  expect(sent).toEqual([])
  clock.advance(100 * PACER_TURN_MS)
  expect([sent.length, sent[0], clock.timers]).toEqual([100, "n0 3", 0])
})

test("a flush sends the latest revision, once", () => {
  const { pacer, publish, sent } = open(100)
  for (const revision of [2, 3, 4, 5]) publish(revision)
  pacer.flush("n0")
  pacer.flush("n0")
  expect(sent).toEqual(["n0 5"])
})

test("holds a bounded number of changes", () => {
  const { publish, toFirst } = open()
  for (let n = 0; n < 2 * HELD_CHANGES_MAX; n++) publish(2 + n, removal("alive", "a"))
  expect(toFirst().map((line) => line.split(" ").length - 2)).toEqual([HELD_CHANGES_MAX, HELD_CHANGES_MAX])
})
