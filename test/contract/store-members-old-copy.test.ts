/** A member that starts on an old copy of its disk stops, whichever member leads by then. */
import { expect, test } from "bun:test"
import type { Transaction } from "../../src/store/store.ts"
import { type Member, Members } from "./store-members.ts"

const put = (key: string): Transaction => ({ operations: [{ op: "put", key, value: Buffer.from(key) }] })
const failureOf = ({ replication }: Member) => replication.status().failure

async function threeMembers() {
  const members = new Members()
  const [first, second, third] = (await members.cluster(3)) as [Member, Member, Member]
  return { members, first, second, third }
}

/** Lets the member acknowledge entries that a copy of its disk lacks. It is then down, with that copy. */
async function rollBack(members: Members, member: Member, ticksBeforeCrash = 4): Promise<void> {
  const copy = members.copyOf(member)
  for (const key of ["a", "b", "c"]) await members.during(members.leader()!.store.transact(put(key)))
  await members.ticks(ticksBeforeCrash)
  members.crash(member)
  members.restore(member, copy)
}

async function expectToStop(members: Members, number: number): Promise<void> {
  const again = members.start(number, true)
  await members.ticks(3)
  expect(failureOf(again)).toMatchObject({ code: "data_outdated" })
  await members.during(members.leader()!.store.transact(put("after")))
}

test("after a transfer of leadership", async () => {
  const { members, first, second, third } = await threeMembers()
  await rollBack(members, third)
  await members.during(first.replication.transfer(second.nodeId))
  await expectToStop(members, 3)
})

test("when it was the leader itself", async () => {
  const { members, first } = await threeMembers()
  await rollBack(members, first)
  await members.elect()
  await expectToStop(members, 1)
})

test("after all other members have crashed and restarted", async () => {
  const { members, first, second, third } = await threeMembers()
  await rollBack(members, third, 25)
  for (const member of [first, second]) members.crash(member)
  for (const number of [1, 2]) members.start(number, true)
  await members.elect()
  await expectToStop(members, 3)
})

test("a new leader's appends do not repair the log before its first heartbeat arrives", async () => {
  const { members, first, second, third } = await threeMembers()
  await rollBack(members, third)
  const again = members.start(3, true)
  members.lost.add("heartbeat")
  await members.during(first.replication.transfer(second.nodeId).catch(() => {}))
  await members.during(second.store.transact(put("d")))
  expect(again.store.keys("", "").names).toEqual([])
  members.lost.clear()
  await members.ticks(2)
  expect(failureOf(again)).toMatchObject({ code: "data_outdated" })
})

test("it does not form a majority with a member that lacks committed entries too", async () => {
  const { members, first, second, third } = await threeMembers()
  members.lostTo(second, "appendEntries")
  await rollBack(members, third)
  members.crash(first)
  const again = members.start(3, true)
  await members.ticks(40)
  expect(members.leader()?.nodeId).toBeUndefined()
  expect(failureOf(again)).toMatchObject({ code: "data_outdated" })
})

test("when the copy is long enough, but ends with entries that were replaced", async () => {
  const { members, first } = await threeMembers()
  members.isolate(1)
  for (const key of ["x", "y", "z"]) first.store.transact(put(key)).catch(() => {})
  await members.ticks(1)
  const copy = members.copyOf(first)
  await members.ticks(30)
  members.heal()
  await members.ticks(6)
  members.crash(first)
  members.restore(first, copy)
  const again = members.start(1, true)
  await members.ticks(3)
  expect(again.store.keys("", "").names).toEqual([])
  expect(failureOf(again)?.message).toContain("is not the one that this server had acknowledged")
})

test("a member that was merely down catches up under a new leader", async () => {
  const { members, first, second, third } = await threeMembers()
  members.crash(third)
  await members.during(first.store.transact(put("a")))
  await members.ticks(4)
  await members.during(first.replication.transfer(second.nodeId))
  const again = members.start(3, true)
  await members.ticks(4)
  expect([failureOf(again), again.store.keys("", "").names]).toEqual([null, ["a"]])
})
