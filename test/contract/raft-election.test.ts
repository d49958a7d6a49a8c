import { describe, expect, test } from "bun:test"
import type { MessageBody } from "../../src/raft/messages.ts"
import { NONE } from "../../src/raft/types.ts"
import { append, command, voters } from "../support/raft-messages.ts"
import { ledBy1, loneFollower, Network } from "./raft-network.ts"

const vote = (index = 1, term = 1): MessageBody => ({
  type: "requestVote",
  lastEntry: { index, term },
  isTransfer: false,
})
const preVote = (index = 1, term = 1): MessageBody => ({ type: "requestPreVote", lastEntry: { index, term } })

describe("elections", () => {
  test("the first server to time out leads, and commits an empty command", () => {
    const net = new Network(voters(1, 2, 3))
    net.tick(5)
    expect(net.history).toEqual([])
    net.tick(1)
    net.tick(30)
    expect(net.at(3).raft).toMatchObject({ leader: 1, term: 2, commitIndex: 2 })
    expect(net.at(3).disk.entry(2).data).toHaveLength(0)
  })

  test("a server without a majority keeps its term, and asks again only those that did not answer", () => {
    const net = new Network(voters(1, 2, 3, 4))
    net.connectOnly(1, 2)
    net.campaign(1)
    net.tick(2, [1])
    expect(net.sent("requestPreVote").map((request) => request.to)).toEqual([2, 3, 4, 3, 4, 3, 4])
    expect(net.at(1).raft).toMatchObject({ role: "preCandidate", term: 1 })
  })

  test("a vote needs a log with a later last term, or the same term and at least the same length", () => {
    const answer = (request: MessageBody) => loneFollower([2, 2]).answer(1, 5, request)
    expect(answer(vote(9, 1))).toMatchObject([{ isGranted: false }])
    expect(answer(vote(2, 2))).toMatchObject([{ isGranted: false }])
    expect(answer(vote(3, 2))).toMatchObject([{ isGranted: true }])
    expect(answer(vote(2, 3))).toMatchObject([{ isGranted: true }])
  })

  test("a vote restarts the timeout; a refusal and a granted pre-vote do not", () => {
    const roleAfter = (request: MessageBody) => {
      const server = loneFollower()
      for (let tick = 0; tick < 6; tick++) server.raft.tick()
      server.answer(1, 2, request)
      server.raft.tick()
      return server.raft.role
    }
    expect([vote(), vote(0, 0), preVote()].map(roleAfter)).toEqual(["follower", "preCandidate", "preCandidate"])
  })

  test("a pre-vote changes nothing, and only its grant carries the proposed term", () => {
    const server = loneFollower()
    expect(server.receive(1, 7, preVote())).toMatchObject([{ isGranted: true, term: 7 }])
    expect(server.receive(3, 7, preVote(0, 0))).toMatchObject([{ isGranted: false, term: 1 }])
    expect(server.raft).toMatchObject({ term: 1, needsWrite: false })
  })

  test("a grant counts only for its term and its kind of request", () => {
    const server = loneFollower([3])
    server.raft.campaign()
    server.answer(1, 3, { type: "preVoteResponse", isGranted: true })
    expect(server.raft.role).toBe("preCandidate")
    server.answer(1, 4, { type: "preVoteResponse", isGranted: true })
    server.answer(3, 4, { type: "preVoteResponse", isGranted: true })
    expect(server.raft).toMatchObject({ role: "candidate", term: 4 })
  })

  test("a leader ignores candidates of later terms, and refuses a pre-vote for its own term", () => {
    const { leader } = ledBy1()
    expect(leader.answer(3, 3, preVote(9, 2))).toEqual([])
    expect(leader.answer(3, 3, vote(9, 2))).toEqual([])
    expect(leader.answer(3, 2, preVote(9, 2))).toMatchObject([{ isGranted: false }])
    leader.raft.campaign()
    expect(leader.raft).toMatchObject({ role: "leader", term: 2 })
  })

  test("a follower ignores candidates for 6 ticks after a message of its leader", () => {
    const { net } = ledBy1()
    net.tick(5, [3])
    expect(net.at(3).answer(2, 3, vote(2, 2))).toEqual([])
    net.tick(1, [3])
    expect(net.at(3).answer(2, 3, vote(2, 2))).toMatchObject([{ isGranted: true }])
  })

  test("a reset connection shortens the timeout", () => {
    const { net } = ledBy1()
    net.connectOnly(2, 3)
    for (const id of [2, 3]) net.at(id).raft.leaderLost()
    net.tick(2)
    expect(net.at(3).raft.leader).toBe(2)
  })

  test("a learner forgets a silent leader within an election timeout, and follows it again", () => {
    const { net } = ledBy1({ voters: [1, 2, 3], learners: [4] })
    net.connectOnly(1, 2, 3)
    net.tick(5)
    expect(net.at(4).raft.leader).toBe(1)
    net.tick(6)
    expect(net.at(4).raft).toMatchObject({ role: "follower", leader: NONE })
    net.heal()
    net.tick(1)
    expect(net.at(4).raft.leader).toBe(1)
  })

  test("a leader steps down after 12 ticks in which only a learner answers", () => {
    const { net, leader } = ledBy1({ voters: [1, 2, 3], learners: [4] })
    net.connectOnly(1, 4)
    net.tick(11, [1])
    expect(leader.raft.role).toBe("leader")
    net.tick(1, [1])
    expect(leader.raft).toMatchObject({ role: "follower", leader: 0, term: 2 })
  })

  test("a server with the longer log learns the later term of the only other voter, and wins", () => {
    const net = new Network(voters(1, 2, 3), { 1: [1, 1] })
    net.at(2).answer(3, 9, vote())
    net.connectOnly(1, 2)
    net.tick(14)
    expect(net.at(2).raft).toMatchObject({ leader: 1, term: 10 })
  })

  test("a server that is ahead of a working leader ends that leader's term", () => {
    const { net } = ledBy1()
    net.tick(6, [3])
    net.at(3).answer(2, 9, vote())
    net.tick(1, [1])
    expect(net.sent("appendAccepted", 1)).toMatchObject([{ term: 9, matchIndex: 0 }])
    net.tick(12)
    expect(net.at(3).raft).toMatchObject({ term: 10, commitIndex: 3 })
  })
})

describe("votes and the disk", () => {
  test.each(["before the write", "during the write"])("a vote that a crash loses %s was never sent", (point) => {
    const server = loneFollower()
    expect(server.receive(1, 2, vote())).toEqual([])
    if (point === "during the write") server.beginWrite()
    expect(server.receive(1, 2, vote())).toEqual([])
    server.restart()
    expect(server.answer(3, 2, vote())).toMatchObject([{ to: 3, isGranted: true }])
  })

  test("a vote on disk binds the server after a crash, also if the term was written earlier", () => {
    const server = loneFollower()
    server.answer(3, 2, vote(0, 0))
    expect(server.receive(1, 2, vote())).toEqual([])
    server.store(server.beginWrite())
    server.restart()
    expect(server.answer(3, 2, vote())).toMatchObject([{ isGranted: false }])
    expect(server.answer(1, 2, vote())).toMatchObject([{ isGranted: true }])
  })

  test("a server asks for no vote with entries that a crash could lose", () => {
    const server = loneFollower()
    server.receive(1, 2, append([1, 1], [command(2, 2)]))
    server.beginWrite()
    for (let tick = 0; tick < 12; tick++) server.raft.tick()
    expect(server.receive(1, 2, { type: "timeoutNow" })).toEqual([])
    server.write()
    server.raft.tick()
    expect(server.raft.role).toBe("preCandidate")
  })

  test("a candidate with all other votes waits for its own, however slow its disk is", () => {
    const net = new Network(voters(1, 2, 3))
    net.at(1).isDiskPaused = true
    net.campaign(1)
    net.tick(20, [1])
    expect(net.at(1).raft).toMatchObject({ role: "candidate", term: 2 })
    net.at(1).write()
    expect(net.at(1).raft.role).toBe("leader")
  })

  test("a voter whose vote waits for a slow disk starts no election of its own", () => {
    const net = new Network(voters(1, 2))
    net.at(2).raft.campaign()
    net.at(1).isDiskPaused = true
    net.settle()
    net.tick(20, [1])
    expect(net.at(1).raft).toMatchObject({ role: "follower", term: 2 })
  })
})

describe("transfer of leadership", () => {
  test("a target that lags catches up first, while proposals are refused", () => {
    const { net, leader } = ledBy1()
    net.connectOnly(1, 2)
    net.propose(1)
    leader.raft.transfer(3)
    expect(net.propose(1)).toBe(false)
    expect(net.change(1, voters(1, 2))).toContain("transfer")
    expect(net.sent("timeoutNow")).toEqual([])
    net.heal()
    net.tick(2)
    expect(leader.raft).toMatchObject({ leader: 3, term: 3 })
    expect(net.sent("requestPreVote")).toEqual([])
  })

  test("the leader repeats timeoutNow and gives up after 12 ticks; a late one cannot elect a shorter log", () => {
    const { net, leader } = ledBy1()
    net.connectOnly(1, 2)
    leader.raft.transfer(3)
    net.settle()
    net.tick(11, [1])
    expect(net.propose(1)).toBe(false)
    net.tick(1, [1])
    expect(net.propose(1)).toBe(true)
    expect(net.sent("timeoutNow")).toHaveLength(12)
    net.heal()
    net.at(3).raft.receive(net.sent("timeoutNow")[0]!)
    net.tick(12)
    expect(net.at(3).terms).toEqual([2, 2, 4])
    expect(net.at(3).answer(1, 2, { type: "timeoutNow" })).toEqual([])
  })

  test("the removal of the target ends the transfer", () => {
    const { net, leader } = ledBy1()
    net.connectOnly(1, 2)
    leader.proposeChange(voters(1, 2))
    leader.raft.transfer(3)
    net.settle()
    expect(net.propose(1)).toBe(true)
  })

  test("only another voter can be the target", () => {
    const { net, leader } = ledBy1({ voters: [1, 2], learners: [3] })
    for (const to of [1, 3, 9]) leader.raft.transfer(to)
    expect(net.propose(1)).toBe(true)
    expect(net.at(3).answer(1, 2, { type: "timeoutNow" })).toEqual([])
  })
})
