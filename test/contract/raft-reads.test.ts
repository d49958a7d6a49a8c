import { describe, expect, test } from "bun:test"
import { RAFT_READS_MAX } from "../../src/raft/limits.ts"
import { ledBy1, loneFollower, Network } from "./raft-network.ts"
import { voters } from "../support/raft-messages.ts"

describe("reads", () => {
  test("reads that arrive together share one round, which goes to the voters at once", () => {
    const { net, leader } = ledBy1({ voters: [1, 2, 3], learners: [4] })
    net.propose(1)
    for (const id of [7, 8]) leader.raft.read(id)
    expect(leader.raft.takeReads()).toEqual([])
    net.settle()
    expect(leader.raft.takeReads()).toEqual([7, 8].map((id) => ({ id, index: 3 })))
    expect(net.sent("heartbeat").map((heartbeat) => heartbeat.to)).toEqual([2, 3])
  })

  test("a follower asks its leader, without a term; other servers ignore the request", () => {
    const { net } = ledBy1()
    expect(net.at(2).raft.read(7)).toBe(true)
    net.settle()
    expect(net.sent("readIndex")).toMatchObject([{ to: 1, term: 0 }])
    expect(net.at(2).raft.takeReads()).toEqual([{ id: 7, index: 2 }])
    expect(net.at(3).answer(2, 0, { type: "readIndex", id: 8 })).toEqual([])
    expect(loneFollower().raft.read(9)).toBe(false)
  })

  test("a deposed leader confirms no read, not even with answers to earlier heartbeats", () => {
    const { net, leader } = ledBy1()
    net.drops = ({ type }) => type === "heartbeatResponse"
    net.tick(1)
    net.connectOnly(2, 3)
    net.campaign(2)
    expect(leader.raft.read(7)).toBe(true)
    for (const late of net.sent("heartbeatResponse")) leader.raft.receive(late)
    net.heal()
    net.tick(3)
    expect(leader.raft.leader).toBe(2)
    expect(leader.raft.takeReads()).toEqual([])
  })

  test("a read waits for the leader's first commit, and covers the entries of earlier terms", () => {
    const net = new Network(voters(1, 2, 3), { 1: [1, 1], 2: [1, 1] })
    net.drops = ({ type }) => type === "appendEntries"
    net.campaign(1)
    net.at(1).raft.read(7)
    net.settle()
    expect(net.at(1).raft.takeReads()).toEqual([])
    net.at(1).receive(2, 2, { type: "appendAccepted", matchIndex: 4 })
    expect(net.at(1).raft.takeReads()).toEqual([{ id: 7, index: 4 }])
  })

  test("a single voter waits for its own entry, and then answers at once", () => {
    const server = new Network({ voters: [1], learners: [2] }, { 1: [1] }).at(1)
    server.raft.campaign()
    server.write()
    server.raft.read(7)
    expect(server.raft.takeReads()).toEqual([])
    server.write()
    server.raft.read(8)
    expect(server.raft.takeReads()).toEqual([7, 8].map((id) => ({ id, index: 3 })))
  })

  test("waiting reads are bounded, and a later heartbeat replaces their lost round", () => {
    const { net, leader } = ledBy1()
    net.connectOnly(1)
    for (let id = 1; id <= RAFT_READS_MAX; id++) leader.raft.read(id)
    expect(leader.raft.read(RAFT_READS_MAX + 1)).toBe(false)
    net.settle()
    net.heal()
    net.tick(1)
    expect(leader.raft.takeReads()).toHaveLength(RAFT_READS_MAX)
  })
})
