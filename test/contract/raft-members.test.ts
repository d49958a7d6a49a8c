import { describe, expect, test } from "bun:test"
import { append, change, command, DATA, voters } from "../support/raft-messages.ts"
import { ledBy1, loneFollower, Network } from "./raft-network.ts"

describe("member changes", () => {
  test("a new server joins by a snapshot, and is not counted as a learner", () => {
    const { net, leader } = ledBy1(voters(1, 2))
    expect(net.change(1, { voters: [1, 2], learners: [3] })).toBeNull()
    expect(net.sent("installSnapshot", 3)).toHaveLength(1)
    net.connectOnly(1, 3)
    net.propose(1)
    net.tick(20, [3])
    expect(leader.raft.progress(3)?.matchIndex).toBe(4)
    expect(leader.raft.commitIndex).toBe(3)
    expect(net.at(3).raft.role).toBe("follower")
  })

  test("a leader refuses two voters at once, its own removal, and a change before the last is applied", () => {
    const { net, leader } = ledBy1()
    expect(net.change(2, voters(1, 2))).toContain("not the leader")
    expect(net.change(1, voters(1, 2, 4))).toContain("only one voter")
    expect(net.change(1, { voters: [2, 3], learners: [1] })).toContain("own vote")
    leader.isApplyPaused = true
    expect(net.change(1, voters(1, 2))).toBeNull()
    expect(net.change(1, voters(1, 3))).toContain("in progress")
    leader.apply()
    expect(net.change(1, voters(1))).toBeNull()
  })

  test("a new leader changes nothing before it commits in its term (Ongaro, 2015)", () => {
    const { net } = ledBy1(voters(1, 2, 3, 4))
    net.connectOnly(1)
    net.change(1, voters(1, 2, 3, 4, 5))
    net.drops = ({ type, to }) => to === 1 || (to === 4 && type === "appendEntries")
    net.campaign(2)
    expect(net.change(2, voters(2, 3, 4))).toContain("has not committed")
    net.heal()
    net.tick(1, [2])
    expect(net.change(2, voters(2, 3, 4))).toBeNull()
    expect(net.at(1).terms).toEqual([2, 3, 3])
  })

  test("two voters become one only with both; entries and reads then count by the new configuration", () => {
    const { net, leader } = ledBy1(voters(1, 2))
    net.at(2).isDiskPaused = true
    net.change(1, voters(1))
    net.connectOnly(1)
    leader.raft.read(7)
    net.propose(1)
    expect(leader.raft.commitIndex).toBe(2)
    leader.receive(2, 2, { type: "appendAccepted", matchIndex: 3 })
    leader.apply()
    expect(leader.raft.commitIndex).toBe(4)
    expect(leader.raft.takeReads()).toEqual([{ id: 7, index: 2 }])
  })

  test("a promoted learner gives the deciding vote before it has the change", () => {
    const { net } = ledBy1({ voters: [1, 2], learners: [3] })
    net.connectOnly(1, 2)
    net.change(1, voters(1, 2, 3))
    net.connectOnly(2, 3)
    net.tick(8)
    expect(net.at(3).raft).toMatchObject({ leader: 2, configuration: voters(1, 2, 3) })
  })

  test("a removed server disturbs nobody, whatever its term", () => {
    const { net, leader } = ledBy1()
    net.connectOnly(1, 2)
    net.change(1, voters(1, 2))
    net.heal()
    net.tick(30)
    leader.receive(3, 9, { type: "appendAccepted", matchIndex: 0 })
    expect(net.at(3).raft.role).toBe("preCandidate")
    expect(leader.raft).toMatchObject({ role: "leader", term: 2 })
    expect(leader.raft.progress(3)).toBeUndefined()
  })

  test("a committed change that is not applied prevents a campaign, also after a crash", () => {
    const server = loneFollower()
    server.answer(1, 2, append([1, 1], [change(2, 2, voters(1, 2)), change(3, 2, voters(1, 2, 4))], 2))
    server.restart()
    server.raft.campaign()
    expect(server.raft.role).toBe("follower")
    server.apply()
    server.raft.campaign()
    expect(server.raft.role).toBe("preCandidate")
  })

  test("a change that was replaced does not prevent a campaign", () => {
    const server = loneFollower()
    server.answer(1, 2, append([1, 1], [change(2, 2, voters(1, 2))]))
    server.answer(3, 3, append([1, 1], [command(2, 3)], 2))
    server.raft.campaign()
    expect(server.raft.role).toBe("preCandidate")
  })

  test("a leader steps down when it applies its removal, which an earlier leader proposed", () => {
    const { net } = ledBy1()
    net.drops = ({ type }) => type === "appendAccepted"
    net.change(1, voters(1, 3))
    net.connectOnly(2, 3)
    net.campaign(2)
    expect(net.at(2).raft).toMatchObject({ role: "follower", term: 3, configuration: voters(1, 3) })
  })

  test("the last voter crashes before it applies the other's removal, and gets its vote despite a shorter log", () => {
    const { net, leader } = ledBy1(voters(1, 2))
    leader.isApplyPaused = true
    net.change(1, voters(1))
    leader.isDiskPaused = true
    net.propose(1)
    leader.restart()
    leader.isApplyPaused = leader.isDiskPaused = false
    expect([leader.raft.commitIndex, leader.terms.length, net.at(2).terms.length]).toEqual([2, 2, 3])
    net.tick(12)
    expect(leader.raft).toMatchObject({ role: "leader", configuration: voters(1) })
  })

  test("a server with a later change in its log compares logs even for its only voter", () => {
    const learner = new Network({ voters: [1], learners: [2] }).at(2)
    learner.answer(1, 2, append([1, 1], [change(2, 2, voters(1, 2))]))
    const answers = learner.answer(1, 3, { type: "requestVote", lastEntry: { index: 1, term: 1 }, isTransfer: true })
    expect(answers).toMatchObject([{ isGranted: false }])
  })

  test("a server refuses its only voter for a log below its commit index, or while it installs a snapshot", () => {
    const configuration = { voters: [1], learners: [2] }
    const request = (index: number) =>
      ({ type: "requestVote", lastEntry: { index, term: 1 }, isTransfer: true }) as const
    const committed = new Network(configuration).at(2)
    committed.answer(1, 2, append([1, 1], [command(2, 2)], 2))
    expect(committed.answer(1, 3, request(1))).toMatchObject([{ isGranted: false }])
    const installing = new Network(configuration).at(2)
    const snapshot = { index: 5, term: 2, configuration: voters(1, 2), data: DATA }
    installing.receive(1, 2, { type: "installSnapshot", snapshot })
    expect(installing.answer(1, 3, request(5))).toMatchObject([{ isGranted: false }])
  })

  test("the only member starts with its log committed, up to the first change", () => {
    const { leader } = ledBy1(voters(1))
    leader.raft.propose([DATA])
    leader.proposeChange(voters(1, 2))
    leader.raft.propose([DATA])
    leader.write()
    leader.restart()
    expect(leader.raft.commitIndex).toBe(4)
  })
})
