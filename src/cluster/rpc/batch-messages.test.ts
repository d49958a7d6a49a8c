import { expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import type { Change, ChangeBatch } from "../../model/cluster-state.ts"
import { BatchSender, batchAssembler, FOLLOW_MESSAGE_MAX_CHANGES as PART } from "./batch-messages.ts"

function batchOf(revision: number, length: number): ChangeBatch {
  const changes = Array.from({ length }, (_, n): Change => ({ type: "alive", id: `n${n}`, value: true }))
  return { revision, snapshot: false, changes, opening: { head: revision, networks: null } }
}

function connect() {
  const clock = new ManualClock()
  const received: ChangeBatch[] = []
  const assemble = batchAssembler(
    (batch) => received.push(batch),
    (why) => expect.unreachable(why),
  )
  return { clock, received, sender: new BatchSender(clock, assemble) }
}

test("small batches are sent at once, and none overtakes a large one", () => {
  const { clock, received, sender } = connect()
  const batches = [0, PART, 3 * PART, 1, PART + 1, 0].map((length, revision) => batchOf(revision, length))
  const sent: number[] = []
  for (const batch of batches) sender.push(batch, () => sent.push(batch.revision))
  expect(sent).toEqual([0, 1])
  clock.advance(10)
  expect(sent).toEqual([0, 1, 2, 3, 4, 5])
  expect(received).toEqual(batches)
})

test("a batch that one subscriber has left half-way reaches another whole", () => {
  const batch = batchOf(1, 3 * PART)
  const left = connect()
  const stays = connect()
  for (const { sender } of [left, stays]) sender.push(batch, () => {})
  left.sender.close()
  for (const { clock } of [left, stays]) clock.advance(10)
  expect([left.received, stays.received]).toEqual([[], [batch]])
})
