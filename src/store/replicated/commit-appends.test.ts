import { expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import type { Message } from "../../raft/messages.ts"
import { CommitAppends } from "./commit-appends.ts"

const ENTRY = { index: 2, term: 1, type: "command", data: new Uint8Array(1) } as const
const FIELDS = { from: 1, term: 1, leaderCommit: 1, previous: { index: 1, term: 1 } }
const commit = (to: number): Message => ({ type: "appendEntries", to, ...FIELDS, entries: [] })
const append = (to: number): Message => ({ type: "appendEntries", to, ...FIELDS, entries: [ENTRY] })

function appends() {
  const clock = new ManualClock()
  const sent: string[] = []
  const describe = (m: Message) => `${m.type}${"entries" in m && m.entries.length > 0 ? "+" : ""}>${m.to}`
  const queue = new CommitAppends(clock, (messages) => void sent.push(...messages.map(describe)))
  return { clock, queue, sent: () => sent.splice(0).join(" ") }
}

test("an append with entries replaces the delayed one to the same follower", () => {
  const { clock, queue, sent } = appends()
  queue.send([commit(2), commit(3), { type: "heartbeat", to: 2, ...FIELDS, round: 0 }])
  expect(sent()).toBe("heartbeat>2")
  queue.send([append(2), append(3)])
  clock.advance(10)
  expect(sent()).toBe("appendEntries+>2 appendEntries+>3")
})

test("one write after another needs no append without entries", () => {
  const { clock, queue, sent } = appends()
  for (let write = 0; write < 20; write++) {
    queue.send([commit(2)])
    clock.advance(0.5)
    queue.send([append(2)])
    clock.advance(0.4)
    expect(sent()).toBe("appendEntries+>2")
  }
})

test("a delayed append is sent after a moment, and the next ones at once", () => {
  const { clock, queue, sent } = appends()
  queue.send([commit(2), commit(3)])
  queue.send([append(3)])
  clock.advance(2)
  expect(sent()).toBe("appendEntries+>3 appendEntries>2")
  queue.send([commit(2)])
  expect(sent()).toBe("appendEntries>2")
  for (let i = 0; i < 100; i++) queue.send([commit(3)])
  sent()
  queue.close()
  expect([clock.timers, sent()]).toEqual([0, ""])
})

test("a pause between writes costs two appends without entries for each follower", () => {
  const { clock, queue, sent } = appends()
  for (let write = 0; write < 200; write++) {
    queue.send([append(2), append(3)])
    queue.send([commit(2), commit(3)])
    clock.advance(write % 20 === 0 ? 3 : 1)
  }
  expect(sent().match(/appendEntries>2/g)).toHaveLength(2 * 10)
})

test("few of the writes that wait for the commit index are delayed", () => {
  const { clock, queue, sent } = appends()
  let delays = 0
  for (let write = 0; write < 360; write++) {
    queue.send([append(2), append(3)])
    queue.send([commit(2), commit(3)])
    if (!sent().includes("appendEntries>2")) delays++
    clock.advance(2)
    sent()
  }
  expect(delays).toBe(15)
})
