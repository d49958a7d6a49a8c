import { describe, expect, test } from "bun:test"
import * as limits from "../../src/raft/limits.ts"
import type { MessageOf } from "../../src/raft/messages.ts"
import { append, command, DATA, voters } from "../support/raft-messages.ts"
import { ledBy1, loneFollower, Network } from "./raft-network.ts"

const MIB = 1024 * 1024
const indexesSentTo = (net: Network, to: number) =>
  net.sent("appendEntries", to).flatMap(({ entries }) => entries.map((entry) => entry.index))

describe("the paper's figures", () => {
  test("figure 7: a new leader repairs every log, with at most one rejection each", () => {
    const logs = {
      1: [1, 1, 4, 4, 5, 5, 6, 6, 6],
      2: [1, 1, 4, 4, 5, 5, 6, 6],
      3: [1, 1, 4],
      4: [1, 1, 4, 4, 5, 5, 6, 6, 6, 6],
      5: [1, 1, 4, 4, 5, 5, 6, 6, 6, 7, 7],
      6: [1, 1, 4, 4, 4, 4],
      7: [1, 1, 2, 2, 2, 3, 3, 3, 3, 3],
    }
    const ids = [1, 2, 3, 4, 5, 6, 7]
    const net = new Network(voters(...ids), logs)
    net.campaign(1)
    for (const id of ids) expect(net.at(id).terms).toEqual([...logs[1], 8])
    expect(net.sent("appendRejected").map((rejection) => rejection.from)).toEqual([2, 3, 6, 7])
  })

  test("figure 8: an entry of an earlier term is not committed by a majority, and can be replaced", () => {
    const net = new Network(voters(1, 2, 3, 4, 5), { 1: [2], 2: [2], 3: [2], 5: [3] })
    net.drops = ({ type }) => type === "appendEntries"
    net.campaign(1)
    for (const from of [2, 3]) net.at(1).receive(from, 4, { type: "appendAccepted", matchIndex: 2 })
    expect(net.at(1).raft).toMatchObject({ role: "leader", commitIndex: 1 })
    net.connectOnly(2, 3, 4, 5)
    net.campaign(5)
    expect(net.at(2).terms).toEqual([3, 5])
  })
})

describe("a follower's log", () => {
  test("a hint passes the entries with a term above the previous one", () => {
    const answers = loneFollower([2, 4, 4, 4]).answer(1, 5, append([5, 3], []))
    expect(answers).toMatchObject([{ type: "appendRejected", previousIndex: 5, hint: { index: 2, term: 2 } }])
  })

  test("a late append removes nothing, and commits only what it covers", () => {
    const server = loneFollower([2, 2, 2])
    expect(server.answer(1, 3, append([1, 1], [command(2, 2)], 4))).toMatchObject([{ matchIndex: 2 }])
    expect(server.terms).toEqual([2, 2, 2])
    expect(server.raft.commitIndex).toBe(2)
  })

  test("an append below the commit index is accepted without a comparison", () => {
    expect(loneFollower().answer(1, 2, append([0, 0], []))).toMatchObject([{ type: "appendAccepted", matchIndex: 1 }])
  })

  test("an append with a gap, a falling term or a future term is ignored", () => {
    const server = loneFollower()
    for (const entries of [[command(3, 2)], [command(2, 2), command(3, 1)], [command(2, 3)]]) {
      expect(server.answer(1, 2, append([1, 1], entries))).toEqual([])
    }
    expect(server.raft.term).toBe(1)
  })

  test("an acceptance waits for the write with its entries, and stands for earlier ones", () => {
    const server = loneFollower()
    server.receive(1, 2, append([1, 1], [command(2, 2)]))
    server.beginWrite()
    server.receive(1, 2, append([2, 2], [command(3, 2)]))
    expect(server.receive(1, 2, append([3, 2], [command(4, 2)], 4))).toEqual([])
    expect(server.receive(1, 2, { type: "heartbeat", leaderCommit: 1, round: 7 })).toMatchObject([{ round: 7 }])
    expect(server.write()).toMatchObject([{ matchIndex: 2 }])
    expect(server.raft.applicableIndex).toBe(2)
    expect(server.write()).toMatchObject([{ matchIndex: 4 }])
  })

  test("the end of a write says nothing about an index that was replaced, even by the same entry again", () => {
    const server = loneFollower()
    server.receive(1, 2, append([1, 1], [command(2, 2), command(3, 2)]))
    server.beginWrite()
    server.receive(3, 3, append([2, 2], [command(3, 3)]))
    server.receive(1, 4, append([2, 2], [command(3, 2), command(4, 4)], 4))
    expect(server.write()).toEqual([])
    expect(server.raft.applicableIndex).toBe(2)
    expect(server.write()).toMatchObject([{ to: 1, term: 4, matchIndex: 4 }])
    expect(server.terms).toEqual([2, 2, 4])
  })

  test("a commit index needs no write, but goes with the next one", () => {
    const server = loneFollower([2])
    server.receive(1, 2, { type: "heartbeat", leaderCommit: 2, round: 1 })
    expect(server.raft.needsWrite).toBe(false)
    expect(server.beginWrite().state.commitIndex).toBe(2)
  })
})

describe("a leader's replication", () => {
  test("a single server commits only what is on its disk", () => {
    const { leader } = ledBy1(voters(1))
    leader.raft.propose([DATA])
    leader.beginWrite()
    leader.raft.propose([DATA])
    expect(leader.raft.commitIndex).toBe(2)
    leader.write()
    expect(leader.raft.commitIndex).toBe(3)
  })

  test("two followers commit an entry that the leader has not written (thesis 10.2.1)", () => {
    const { net, leader } = ledBy1()
    leader.isDiskPaused = true
    net.propose(1)
    expect(leader.raft).toMatchObject({ commitIndex: 3, applicableIndex: 2 })
  })

  test("a group of proposals costs one append and one for the commit index; then only heartbeats follow", () => {
    const { net, leader } = ledBy1()
    leader.raft.propose([DATA])
    net.propose(1)
    expect(net.at(2).appliedIndex).toBe(4)
    net.tick(5)
    expect(net.sent("appendEntries", 2).map(({ entries }) => entries.length)).toEqual([2, 0])
    expect(net.sent("heartbeat", 2)).toHaveLength(5)
  })

  test("a whole window of appends is lost without a report, and nothing new is proposed", () => {
    const { net, leader } = ledBy1()
    net.connectOnly(1, 2)
    for (let count = 0; count < 70; count++) net.propose(1)
    expect(indexesSentTo(net, 3)).toHaveLength(limits.RAFT_INFLIGHT_MAX_MESSAGES)
    net.heal()
    net.tick(2)
    expect(leader.raft.progress(3)).toEqual({ matchIndex: 72, mode: "replicate" })
  })

  test("appends and the window are bounded by size", () => {
    const { net, leader } = ledBy1()
    net.connectOnly(1, 2)
    leader.raft.propose(Array(12).fill(new Uint8Array(MIB / 2)))
    net.settle()
    const sizes = net.sent("appendEntries", 3).map(({ entries }) => entries.length)
    expect(sizes.filter((size) => size > 0)).toEqual(Array(8).fill(1))
    expect(net.at(2).appliedIndex).toBe(14)
  })

  test("entries for a slow disk are sent once, in either mode", () => {
    const { net, leader } = ledBy1()
    net.at(2).isDiskPaused = net.at(3).isDiskPaused = true
    leader.raft.messagesLost(3)
    net.propose(1)
    net.tick(8)
    expect([2, 3].map((id) => leader.raft.progress(id)?.mode)).toEqual(["replicate", "probe"])
    expect([indexesSentTo(net, 2), indexesSentTo(net, 3)]).toEqual([[3], [3]])
  })

  test("a lost probe is repeated after an answer to a heartbeat, and not before", () => {
    const { net, leader } = ledBy1()
    net.connectOnly(1, 2)
    leader.raft.messagesLost(3)
    net.propose(1)
    net.propose(1)
    net.tick(3)
    expect(net.sent("appendEntries", 3)).toHaveLength(1)
    net.heal()
    net.tick(1)
    expect(net.at(3).appliedIndex).toBe(4)
  })

  test("outdated answers change nothing", () => {
    const { net, leader } = ledBy1()
    net.connectOnly(1)
    net.propose(1)
    leader.receive(2, 2, { type: "appendRejected", previousIndex: 2, hint: { index: 1, term: 1 } })
    leader.receive(2, 2, { type: "appendRejected", previousIndex: 3, hint: { index: 1, term: 1 } })
    for (const matchIndex of [0, 9]) leader.receive(2, 2, { type: "appendAccepted", matchIndex })
    expect(leader.raft.progress(2)).toEqual({ matchIndex: 2, mode: "replicate" })
  })

  test("the leader skips its own entries with a term above the hint's", () => {
    const net = new Network(voters(1, 2), { 1: [1, 3, 3, 3], 2: [1, 2, 2, 2] })
    net.campaign(1)
    expect(net.sent("appendRejected")).toHaveLength(1)
  })

  test("proposals are refused at the limit until entries are applied; a single one may pass it", () => {
    const { net, leader } = ledBy1()
    leader.isApplyPaused = true
    expect(net.propose(1, new Uint8Array(limits.RAFT_UNCOMMITTED_MAX_BYTES + 1))).toBe(true)
    expect(net.propose(1)).toBe(false)
    leader.apply()
    expect(net.propose(1)).toBe(true)
  })
})

describe("snapshots", () => {
  /** Server 3 has missed entry 3, which the leader has compacted. */
  function withCompactedEntry() {
    const { net, leader } = ledBy1()
    net.connectOnly(1, 2)
    net.propose(1)
    leader.compact()
    net.drops = ({ type }) => type === "installSnapshot"
    return { net, leader }
  }

  function offer(index: number, term: number, configuration = voters(1, 2, 3)): MessageOf<"installSnapshot"> {
    return { type: "installSnapshot", from: 1, to: 2, term: 3, snapshot: { index, term, configuration, data: DATA } }
  }

  test("compaction passes a snapshot that is being fetched, and a second one follows", () => {
    const { net, leader } = withCompactedEntry()
    net.tick(5)
    net.propose(1)
    leader.compact()
    expect(leader.receive(3, 2, { type: "appendAccepted", matchIndex: 2 })).toEqual([])
    expect(net.sent("installSnapshot")).toHaveLength(1)
    expect(leader.raft.progress(3)?.mode).toBe("snapshot")
    net.heal()
    net.at(3).raft.receive(net.sent("installSnapshot")[0]!)
    net.settle()
    expect(net.sent("installSnapshot").map(({ snapshot }) => snapshot.index)).toEqual([3, 4])
    expect(leader.raft.progress(3)).toEqual({ matchIndex: 4, mode: "replicate" })
  })

  test("after a failure, or without a snapshot, the next offer waits for an answer to a heartbeat", () => {
    const { net, leader } = withCompactedEntry()
    leader.canSnapshot = false
    net.tick(3)
    leader.canSnapshot = true
    net.tick(1)
    leader.raft.snapshotFailed(3)
    net.settle()
    expect(net.sent("installSnapshot")).toHaveLength(1)
    net.tick(1)
    expect(net.sent("installSnapshot")).toHaveLength(2)
  })

  test("a follower that installs an earlier offer is fed from the log, without waiting for the later one", () => {
    const { net, leader } = withCompactedEntry()
    net.drops = ({ type }) => type === "installSnapshot"
    net.tick(3)
    net.propose(1)
    leader.raft.snapshotFailed(3)
    net.tick(1)
    const [earlier, later] = net.sent("installSnapshot")
    expect(later!.snapshot.index).toBeGreaterThan(earlier!.snapshot.index)
    net.at(3).raft.receive(earlier!)
    net.settle()
    expect(leader.raft.progress(3)).toEqual({ mode: "replicate", matchIndex: later!.snapshot.index })
  })

  test("a follower that has been silent for 12 ticks gets no offer", () => {
    const { net, leader } = withCompactedEntry()
    net.connectOnly(1, 2)
    net.tick(12)
    leader.raft.messagesLost(3)
    net.settle()
    expect(net.sent("installSnapshot")).toEqual([])
  })

  test("an offer that is old, committed, in the log or for other members needs no state", () => {
    const server = loneFollower([2, 2])
    const offers = [{ ...offer(9, 1), term: 1 }, offer(0, 0), offer(2, 2), offer(9, 3, voters(1, 3)), offer(2, 3)]
    expect(offers.map((each) => server.raft.needsState(each))).toEqual([false, false, false, false, true])
    expect(server.answer(1, 3, offer(9, 3, voters(1, 3)))).toMatchObject([{ matchIndex: 1 }])
    expect(server.answer(1, 3, offer(2, 2))).toMatchObject([{ matchIndex: 2 }])
    expect(server.terms).toEqual([2, 2])
  })

  test("a snapshot counts only after its own write, though an earlier one ends meanwhile", () => {
    const server = loneFollower([2, 2])
    server.receive(1, 3, offer(5, 3))
    server.beginWrite()
    server.receive(1, 3, offer(9, 3, voters(1, 2)))
    server.receive(1, 3, append([9, 3], [command(10, 3)], 10))
    expect(server.write()).toMatchObject([{ matchIndex: 5 }])
    server.raft.campaign()
    expect(server.raft).toMatchObject({ role: "follower", applicableIndex: 5 })
    expect(server.write()).toMatchObject([{ matchIndex: 10 }])
    expect(server.raft).toMatchObject({ applicableIndex: 10, configuration: voters(1, 2) })
  })
})
