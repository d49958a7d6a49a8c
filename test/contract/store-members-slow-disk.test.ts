/** Disks that stall for longer than an election timeout. */
import { expect, test } from "bun:test"
import type { Transaction } from "../../src/store/store.ts"
import { type Member, Members } from "./store-members.ts"

const put = (key: string): Transaction => ({ operations: [{ op: "put", key, value: Buffer.from(key) }] })
const leadersOf = (all: Member[]) => all.map(({ replication }) => replication.status()).map((s) => [s.leader, s.term])

const STALLS: [name: string, stalled: number[], ticks: number][] = [
  ["the leader's disk stalls for 4 s", [0], 80],
  ["the disks of both followers stall for 8 s", [1, 2], 160],
  ["all disks stall for 4 s", [0, 1, 2], 80],
]

test.each(STALLS)("the leader stays, and the write succeeds, when %s", async (_, stalled, ticks) => {
  const members = new Members()
  const all = await members.cluster(3)
  await members.ticks(25)
  const before = leadersOf(all)
  const resumes = stalled.map((at) => members.stallDisk(all[at]!))
  const written = all[0]!.store.transact(put("a"))
  await members.ticks(ticks)
  for (const resume of resumes) resume()
  await members.ticks(2)
  expect(leadersOf(all)).toEqual(before)
  await members.during(written)
})

test("a lease is renewed while all disks stall", async () => {
  const members = new Members()
  const all = await members.cluster(3)
  const { store } = all[0]!
  await members.during(store.grantLease("node", 1_000))
  const resumes = all.map((member) => members.stallDisk(member))
  const written = store.transact(put("a"))
  for (let renewal = 0; renewal < 8; renewal++) {
    await members.ticks(10)
    await members.during(store.renewLease("node"))
  }
  for (const resume of resumes) resume()
  await members.during(written)
  expect(store.leases()).toEqual([{ id: "node", ttlMs: 1_000 }])
})

test("a leader whose disk hangs hands over to a member that can write", async () => {
  const members = new Members()
  const [first] = (await members.cluster(3)) as [Member]
  members.stallDisk(first)
  first.store.transact(put("a")).catch(() => {})
  await members.ticks(105)
  const next = members.leader()!
  expect(next.nodeId).not.toBe(first.nodeId)
  await members.during(next.store.transact(put("b")))
  expect(next.store.keys("", "").names).toEqual(["a", "b"])
})
