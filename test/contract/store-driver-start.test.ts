/** The state in which a server starts: from its disk, from another server's state, or as the first server. */
import { expect, test } from "bun:test"
import { bench, leadThree, membersOf, nodeId, put } from "./store-driver.ts"
import type { Entry } from "../../src/raft/types.ts"
import { encodeMemberChange } from "../../src/store/replicated/member-changes.ts"
import { membersText } from "../../src/store/replicated/raft-rows.ts"

test("pending writes of a former leader that installs a snapshot end with outcome_unknown", async () => {
  const at = await bench([1, 2, 3])
  await leadThree(at)
  at.propose(put("a"))
  while (at.disk.held) await at.disk.release()
  const configuration = membersOf([1, 2, 3])
  const data = new TextEncoder().encode(membersText(configuration))
  const snapshot = { index: 9, term: 3, configuration, data }
  at.driver.receive({ type: "installSnapshot", from: 2, to: 1, term: 3, snapshot })
  at.driver.snapshotFetched(await at.backend.stage())
  at.driver.process()
  while (at.disk.held) await at.disk.release()
  expect([at.driver.applied.index, at.events]).toEqual([9, ["put outcome_unknown"]])
})

const entries = (types: Entry["type"][]): Entry[] =>
  types.map((type, i) => {
    const change = encodeMemberChange({ type: "addNode", id: 2, nodeId: nodeId(2) })
    const data = type === "command" ? new Uint8Array() : change
    return { term: 1, index: 2 + i, type, data }
  })

test("a single server treats its log as committed up to a change of the members", async () => {
  const normal = "command"
  const change = "memberChange"
  const committed = async (types: Entry["type"][], voters = [1]): Promise<number> =>
    (await bench(voters, { entries: entries(types) })).driver.raft.commitIndex
  expect(await committed([normal, normal, normal])).toBe(4)
  expect(await committed([normal, change, normal])).toBe(3)
  expect(await committed([normal, normal, normal], [1, 2, 3])).toBe(1)
})

test("applied entries are committed, even if the commit index on disk is older", async () => {
  const applied = { index: 3, term: 1 }
  const { driver } = await bench([1, 2, 3], {
    entries: entries(["command", "command", "command"]),
    applied,
  })
  expect(driver.raft.commitIndex).toBe(3)
})

test("a server that recovers alone commits its whole log in a later term", async () => {
  const at = await bench([1, 2, 3], { entries: entries(["command", "command"]) })
  const before = at.driver.raft.term
  let settled: unknown = "not yet"
  at.driver.recoverAlone((error) => {
    settled = error
  })
  at.driver.process()
  const { persistent, members } = at.disk.held!.round
  expect(persistent).toEqual({ term: before + 1, votedFor: 0, commitIndex: 3 })
  expect([members?.voters, [...members!.removed]]).toEqual([[1], [2, 3]])
  while (at.disk.held) await at.disk.release()
  expect([settled, at.driver.isOnlyMember]).toEqual([null, true])
})
