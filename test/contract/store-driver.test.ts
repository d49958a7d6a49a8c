/** What the driver sends and acknowledges before, after and without a disk write. */
import { expect, test } from "bun:test"
import { memoryTables } from "../../src/store/tables/tables.ts"
import { bench, lead, leadThree, put } from "./store-driver.ts"
import { OvlError } from "../../src/base/errors.ts"
import { append, command, requestVote } from "../support/raft-messages.ts"

test("a single server acknowledges and shows a write only when it is on disk", async () => {
  const at = await bench([1])
  await lead(at)
  at.propose(put("a"))
  expect([at.keys(), at.events]).toEqual(["", []])
  await at.disk.release()
  expect([at.keys(), at.events]).toEqual(["a", ["applied 1", "put done"]])
})

test("all proposals that arrive during a disk write share the next one", async () => {
  const at = await bench([1])
  await lead(at)
  for (const key of ["a", "b", "c"]) at.propose(put(key))
  await at.disk.release()
  expect(at.disk.held!.round.entries.length).toBe(2)
  await at.disk.release()
  expect([at.keys(), at.disk.held]).toEqual(["a b c", null])
})

test("a follower confirms entries and votes only when they are on disk", async () => {
  const at = await bench([1, 2, 3])
  at.driver.receive(requestVote({ from: 2, to: 1, term: 5 }, { index: 9, term: 4 }))
  at.driver.process()
  expect(at.sent()).toBe("")
  expect(at.disk.held!.round.persistent).toMatchObject({ term: 5, votedFor: 2 })
  await at.disk.release()
  expect(at.sent()).toBe("voteResponse>2")
  at.driver.receive({ from: 2, to: 1, term: 5, ...append([1, 1], [command(2, 5)]) })
  at.driver.process()
  expect(at.sent()).toBe("")
  await at.disk.release()
  expect(at.sent()).toBe("appendAccepted>2")
})

test("an entry that is overwritten before it reaches the disk is not confirmed", async () => {
  const at = await bench([1, 2, 3])
  const receive = (from: number, term: number, index: number): void => {
    at.driver.receive({ from, to: 1, term, ...append([index - 1, index === 2 ? 1 : 5], [command(index, term)], 0) })
    at.driver.process()
  }
  receive(2, 5, 2)
  receive(2, 5, 3)
  receive(3, 6, 3)
  expect(at.disk.held!.round.entries.map(({ index, term }) => `${index}/${term}`)).toEqual(["2/5"])
  await at.disk.release()
  // The acceptance for 2 waited while a later term began.
  expect(at.sent()).toBe("")
  expect(at.disk.held!.round.entries.map(({ index, term }) => `${index}/${term}`)).toEqual(["3/6"])
  await at.disk.release()
  expect(at.sent()).toBe("appendAccepted>3")
})

test("a leader sends entries while it writes them, and counts its own disk like any other", async () => {
  const at = await bench([1, 2, 3])
  await leadThree(at)
  at.driver.receive({ type: "appendAccepted", from: 2, to: 1, term: 2, matchIndex: 2 })
  at.driver.process()
  while (at.disk.held) await at.disk.release()
  at.sent()
  at.propose(put("a"))
  expect(at.sent()).toContain("appendEntries>2")
  expect(at.disk.held).not.toBeNull()
  at.driver.receive({ type: "appendAccepted", from: 2, to: 1, term: 2, matchIndex: 3 })
  at.driver.process()
  expect(at.events).toEqual([])
  at.driver.receive({ type: "appendAccepted", from: 3, to: 1, term: 2, matchIndex: 3 })
  at.driver.process()
  // Decided by the others, and not durable here: reads would show what this member could forget.
  expect([at.keys(), at.events]).toEqual(["", []])
  await at.disk.release()
  expect([at.keys(), at.events]).toEqual(["a", ["applied 1", "put done"]])
})

test("after a failed write nothing more is written, sent or confirmed", async () => {
  const at = await bench([1, 2, 3])
  await leadThree(at)
  at.propose(put("a"))
  at.sent()
  at.disk.fail(new OvlError("store_failed", "write: no"))
  // It was sent before: the others may yet decide it.
  expect(at.events).toEqual(["put outcome_unknown", "fatal store_failed"])
  at.driver.receive(requestVote({ from: 2, to: 1, term: 9 }, { index: 9, term: 9 }))
  for (let i = 0; i < 20; i++) at.driver.tick()
  at.driver.process()
  at.propose(put("b"))
  expect([at.sent(), at.disk.held, at.driver.role.isLeader]).toEqual(["", null, false])
  expect(at.events.slice(2)).toEqual(["put store_failed"])
})

test("on a full disk a single server refuses writes and retries deletions", async () => {
  const at = await bench([1])
  await lead(at)
  at.propose(put("a"))
  await at.disk.release()
  at.events.length = 0
  at.propose(put("b"))
  at.propose({ op: "delete", key: "a" })
  at.disk.full = new OvlError("store_full", "write: the disk is full")
  at.disk.fail(at.disk.full)
  while (at.disk.held) await at.disk.release()
  expect([at.keys(), at.events]).toEqual(["", ["put store_full", "applied 2", "delete done"]])
  at.propose(put("c"))
  expect(at.events.at(-1)).toBe("put store_full")
  at.disk.full = null
  at.propose(put("d"))
  while (at.disk.held) await at.disk.release()
  expect(at.keys()).toBe("d")
})

test("applied changes that do not fit on the disk cost no further election, and their deletion ends the failures", async () => {
  const at = await bench([1])
  await lead(at)
  at.propose({ op: "put", key: "large", value: new Uint8Array(100_000) })
  await at.disk.release()
  const run = async (ticks: number) => {
    for (let i = 0; i < ticks; i++) {
      at.driver.tick()
      at.driver.process()
      while (at.disk.held) {
        const tables = memoryTables()
        at.disk.held.round.flush?.(tables)
        if (tables.entries.get("large")) at.disk.fail(new OvlError("store_full", "write: the disk is full"))
        else await at.disk.release()
      }
    }
  }
  await run(20)
  const { term } = at.driver.role
  await run(100)
  at.propose(put("small"))
  at.propose({ op: "delete", key: "large" })
  await run(20)
  expect(at.driver.role).toMatchObject({ isLeader: true, term })
  expect(at.disk.tables.entries.pageKeys("", null, 10)).toEqual(["small"])
})

test("a single server whose files are replaced during its election refuses writes and changes", async () => {
  const at = await bench([1])
  at.driver.start()
  at.driver.process()
  const replaced = new OvlError("store_replaced", "the files were replaced")
  at.disk.replacedError = () => replaced
  await at.disk.release()
  at.propose(put("a"))
  expect(at.events).toEqual(["put store_replaced"])
  expect(at.driver.proposeMemberChange({ type: "addLearnerNode", id: 2, nodeId: "2" }, () => {})).toBe(replaced)
})

test("applied changes are flushed with a later write; after a crash only unflushed entries are applied again", async () => {
  const at = await bench([1])
  await lead(at)
  at.propose(put("a"))
  await at.disk.release()
  expect(at.disk.tables.entries.get("a")).toBeUndefined()
  for (let i = 0; i < 12 && !at.disk.held; i++) {
    at.driver.tick()
    at.driver.process()
  }
  const { applied, persistent } = at.disk.held!.round
  expect([applied?.index, (persistent?.commitIndex ?? 0) >= applied!.index]).toEqual([at.driver.applied.index, true])
  await at.disk.release()
  expect(at.disk.tables.entries.get("a")).toBeDefined()
  expect(at.disk.load().applied.index).toBe(at.driver.applied.index)
})
