/** Reads without a log entry include every write acknowledged before them (thesis 6.4). */
import { describe, expect, test } from "bun:test"
import { SingleServer, entriesOf, freshStorage, Network, Server } from "./raft-network.ts"

const READ = { index: 2, context: 77 }

describe("a read", () => {
  test.each([1, 2])("asked for at server %i is confirmed by a quorum", (at) => {
    const net = Network.of(3).campaign(1).propose(1, "a")
    expect(net.get(at).node.readIndex(77)).toBeUndefined()
    net.settle()
    expect(net.get(at).reads).toEqual([READ])
    expect(net.get(3 - at).reads).toEqual([])
  })

  test("is not confirmed without a quorum", () => {
    const net = Network.of(3).campaign(1).propose(1, "a")
    net.isolate(1)
    net.get(1).node.readIndex(77)
    net.settle()
    net.tick(1).settle()
    expect(net.get(1).reads).toEqual([])
    net.heal()
    net.tick(1).settle()
    expect(net.get(1).reads).toEqual([READ])
  })

  test("is not confirmed by a former leader", () => {
    const net = Network.of(3).campaign(1).propose(1, "a")
    net.isolate(1)
    net.campaign(2).propose(2, "b")
    net.get(1).node.readIndex(77)
    net.settle()
    net.heal()
    net.tick(1).settle()
    net.tick(2).settle()
    expect(net.get(1).reads).toEqual([])
    expect(net.raft(1)).toMatchObject({ role: "follower", lead: 2 })
  })

  test("is not confirmed by an earlier heartbeat", () => {
    const leader = new SingleServer(1, [1, 2, 3]).lead()
    leader.receive("MsgAppResp", 2, 1, { index: 1 })
    leader.node.readIndex(1)
    const first = leader.work().find((m) => m.type === "MsgHeartbeat")!
    leader.node.readIndex(2)
    const second = leader.work().find((m) => m.type === "MsgHeartbeat")!
    leader.receive("MsgHeartbeatResp", 2, 1, { context: first.context })
    expect(leader.reads.map((r) => r.context)).toEqual([1])
    leader.receive("MsgHeartbeatResp", 2, 1, { context: 0 })
    expect(leader.reads.map((r) => r.context)).toEqual([1])
    leader.receive("MsgHeartbeatResp", 3, 1, { context: second.context })
    expect(leader.reads.map((r) => r.context)).toEqual([1, 2])
  })

  test("shares its round with all earlier reads", () => {
    const leader = new SingleServer(1, [1, 2, 3]).lead()
    leader.receive("MsgAppResp", 2, 1, { index: 1 })
    for (const context of [5, 6, 7]) leader.node.readIndex(context)
    const last = leader.work().findLast((m) => m.type === "MsgHeartbeat")!
    leader.receive("MsgHeartbeatResp", 3, 1, { context: last.context })
    expect(leader.reads.map((r) => r.context)).toEqual([5, 6, 7])
    // And heartbeats have nothing to confirm any more.
    leader.node.tick()
    expect(leader.work().map((m) => m.context)).toEqual([0, 0])
  })

  test("is not confirmed by learners", () => {
    const leader = new SingleServer(1, [1, 2], {}, freshStorage([1, 2], [3, 4])).lead()
    leader.receive("MsgAppResp", 2, 1, { index: 1 })
    leader.node.readIndex(77)
    const { context } = leader.work().find((m) => m.type === "MsgHeartbeat")!
    for (const id of [3, 4]) leader.receive("MsgHeartbeatResp", id, 1, { context })
    expect(leader.reads).toEqual([])
    leader.receive("MsgHeartbeatResp", 2, 1, { context })
    expect(leader.reads).toEqual([{ index: 1, context: 77 }])
  })

  test("waits for the first commit of a new leader, and then includes all earlier commits", () => {
    const storage = freshStorage([1, 2, 3])
    storage.append(entriesOf(1, 1, 1))
    // Its commit index is behind: it does not know that entry 3 was acknowledged.
    storage.setHardState({ term: 1, vote: 0, commit: 1 })
    const leader = new SingleServer(1, [1, 2, 3], {}, storage).lead()
    leader.node.readIndex(77)
    expect(leader.work()).toEqual([])
    const sent = leader.receive("MsgAppResp", 2, 2, { index: 4 })
    const { context } = sent.find((m) => m.type === "MsgHeartbeat")!
    leader.receive("MsgHeartbeatResp", 2, 2, { context })
    expect(leader.reads).toEqual([{ index: 4, context: 77 }])
  })

  test("waits for it with a single voter too", () => {
    const storage = freshStorage([1])
    storage.append(entriesOf(1, 1, 1))
    storage.setHardState({ term: 1, vote: 1, commit: 1 })
    const server = new Server(1, storage)
    server.node.campaign()
    while (server.raft.role !== "leader") {
      storage.append(server.node.ready().entries)
      server.node.advance()
    }
    server.node.readIndex(77)
    expect(server.raft.readStates).toEqual([])
    server.work()
    expect(server.reads).toEqual([{ index: 4, context: 77 }])
  })

  test("is dropped with the leadership", () => {
    const leader = new SingleServer(1, [1, 2, 3]).lead()
    leader.node.readIndex(1)
    expect(leader.raft.pendingReads).toHaveLength(1)
    leader.receive("MsgHeartbeat", 2, 5)
    expect(leader.raft.pendingReads).toEqual([])
    leader.lead()
    leader.receive("MsgAppResp", 2, 6, { index: 2 })
    leader.node.readIndex(2)
    expect(leader.raft.readOnly.count).toBe(1)
    leader.receive("MsgHeartbeat", 2, 7)
    expect(leader.raft.readOnly.count).toBe(0)
  })

  test("is refused at the limit, and without a leader", () => {
    const leader = new SingleServer(1, [1, 2, 3], { maxReads: 2 }).lead()
    leader.node.readIndex(1)
    leader.receive("MsgAppResp", 2, 1, { index: 1 })
    leader.node.readIndex(2)
    expect(leader.node.readIndex(3)).toBe("readsFull")
    expect(new SingleServer(1, [1, 2, 3]).node.readIndex(1)).toBe("noLeader")
  })

  test("continues when the quorum shrinks", () => {
    const net = Network.of(2).campaign(1)
    net.get(1).node.proposeConfChange({ transition: "auto", changes: [{ type: "removeNode", node: 2 }], context: "" })
    net.lost.add("MsgHeartbeat")
    net.get(1).node.readIndex(77)
    net.settle()
    expect(net.get(1).reads).toEqual([{ index: 1, context: 77 }])
  })
})

test("a lease answers at once, but not before the first commit", () => {
  const options = { readOnly: "leaseBased", checkQuorum: true } as const
  const net = Network.of(3, options).campaign(1).propose(1, "a")
  net.isolate(1)
  net.get(1).node.readIndex(77)
  net.settle()
  expect(net.get(1).reads).toEqual([READ])
  const leader = new SingleServer(1, [1, 2, 3], options).lead()
  leader.node.readIndex(77)
  leader.work()
  expect(leader.reads).toEqual([])
})
