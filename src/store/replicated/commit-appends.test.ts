import { expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import { type Message, message } from "../../raft/message.ts"
import { CommitAppends } from "./commit-appends.ts"

const entry = { term: 1, index: 1, type: "EntryNormal" as const, data: new Uint8Array(1) }
const commit = (to: number): Message => message("MsgApp", to, { commit: 1 })
const append = (to: number): Message => message("MsgApp", to, { commit: 1, entries: [entry] })

function appends() {
  const clock = new ManualClock()
  const sent: string[] = []
  const describe = ({ type, to, entries }: Message) => `${type}${entries.length > 0 ? "+" : ""}>${to}`
  const queue = new CommitAppends(clock, (messages) => void sent.push(...messages.map(describe)))
  return { clock, queue, sent: () => sent.splice(0).join(" ") }
}

test("an append with entries replaces the delayed one to the same follower", () => {
  const { clock, queue, sent } = appends()
  queue.send([commit(2), commit(3), message("MsgHeartbeat", 2)])
  expect(sent()).toBe("MsgHeartbeat>2")
  queue.send([append(2), append(3)])
  clock.advance(10)
  expect(sent()).toBe("MsgApp+>2 MsgApp+>3")
})

test("one write after another needs no append without entries", () => {
  const { clock, queue, sent } = appends()
  for (let write = 0; write < 20; write++) {
    queue.send([commit(2)])
    clock.advance(0.5)
    queue.send([append(2)])
    clock.advance(0.4)
    expect(sent()).toBe("MsgApp+>2")
  }
})

test("a delayed append is sent after a moment, and the next ones at once", () => {
  const { clock, queue, sent } = appends()
  queue.send([commit(2), commit(3)])
  queue.send([append(3)])
  clock.advance(2)
  expect(sent()).toBe("MsgApp+>3 MsgApp>2")
  queue.send([commit(2)])
  expect(sent()).toBe("MsgApp>2")
  for (let i = 0; i < 100; i++) queue.send([commit(3)])
  sent()
  queue.close()
  expect([clock.timers, sent()]).toEqual([0, ""])
})
