/** Flow control: limits of unacknowledged and uncommitted entries, and recovery after losses. */
import { describe, expect, test } from "bun:test"
import { describeProgress } from "../../src/raft/describe.ts"
import { NO_DATA } from "../../src/raft/types.ts"
import { SingleServer, type Server, text } from "./raft-network.ts"

const NORMAL = { type: "EntryNormal" as const, data: NO_DATA }

/** A leader's progress of a follower. */
function about(server: Server, id: number): string {
  return describeProgress(server.raft.tracker.get(id)!)
}

describe("unacknowledged appends to a follower", () => {
  const fill = (server: SingleServer, count: number) => {
    for (let i = 0; i < count; i++) server.node.propose([{ ...NORMAL, data: text("12345678") }])
    return server.work().filter((m) => m.to === 2)
  }
  const replicating = (options: object) => {
    const leader = new SingleServer(1, [1, 2, 3], options).lead()
    leader.receive("MsgAppResp", 2, 1, { index: 1 })
    return leader
  }

  test("is limited in messages", () => {
    const leader = replicating({ maxInflightMessages: 3 })
    expect(fill(leader, 5)).toHaveLength(3)
    expect(about(leader, 2)).toBe("StateReplicate match=1 next=5 paused inflight=3[full]")
    // An answer makes room for as much as it frees, in as many messages as that takes.
    const more = leader.receive("MsgAppResp", 2, 1, { index: 3 }).filter((m) => m.to === 2)
    expect(more.reduce((sum, m) => sum + m.entries.length, 0)).toBe(2)
  })

  test("is limited in bytes", () => {
    const leader = replicating({ maxInflightBytes: 20, maxBytesPerMessage: 20 })
    expect(fill(leader, 5)).toHaveLength(3)
    expect(about(leader, 2)).toContain("inflight=3[full]")
  })

  test("is probed with an empty append after a heartbeat, if the window was lost", () => {
    const leader = replicating({ maxInflightMessages: 2 })
    fill(leader, 5)
    const [probe, ...more] = leader.receive("MsgHeartbeatResp", 2, 1)
    expect(more).toEqual([])
    expect(probe).toMatchObject({ type: "MsgApp", index: 3, entries: [] })
    leader.receive("MsgAppResp", 2, 1, { index: 3, reject: true, rejectHint: 1, logTerm: 1 })
    expect(about(leader, 2)).toBe("StateProbe match=1 next=2 paused")
  })

  test("is limited to one message while the matching index is unknown", () => {
    const leader = new SingleServer(1, [1, 2, 3]).lead()
    expect(fill(leader, 5)).toEqual([])
    expect(about(leader, 2)).toContain("StateProbe match=0 next=1 paused")
    expect(leader.receive("MsgHeartbeatResp", 2, 1)).toHaveLength(1)
    expect(fill(leader, 1)).toEqual([])
    leader.receive("MsgAppResp", 2, 1, { index: 6 })
    expect(about(leader, 2)).toBe("StateReplicate match=6 next=8 inflight=1")
  })

  test("is probed again when the follower is reported unreachable", () => {
    const leader = replicating({})
    fill(leader, 2)
    leader.node.reportUnreachable(2)
    expect(about(leader, 2)).toBe("StateProbe match=1 next=2")
    expect(leader.receive("MsgHeartbeatResp", 2, 1)).toMatchObject([{ type: "MsgApp", index: 1 }])
    // A repeated response shows that the follower is reachable.
    leader.receive("MsgAppResp", 2, 1, { index: 1 })
    expect(about(leader, 2)).toContain("StateReplicate")
  })

  test("is limited to the size of a message", () => {
    const leader = replicating({ maxBytesPerMessage: 30 })
    leader.node.reportUnreachable(2)
    fill(leader, 4)
    const sent = leader.receive("MsgAppResp", 2, 1, { index: 1 }).filter((m) => m.to === 2)
    expect(sent.map((m) => m.entries.length)).toEqual([2, 2])
  })
})

describe("uncommitted payload", () => {
  test("is limited, but never blocks completely", () => {
    const leader = new SingleServer(1, [1, 2, 3], { maxUncommittedBytes: 20 }).lead()
    const propose = (size: number) => leader.node.propose([{ ...NORMAL, data: new Uint8Array(size) }])
    expect(propose(100)).toBeUndefined()
    expect(propose(1)).toBe("uncommittedFull")
    expect(propose(0)).toBeUndefined()
    leader.work()
    leader.receive("MsgAppResp", 2, 1, { index: leader.raft.log.lastIndex() })
    leader.work()
    expect(leader.raft.uncommittedBytes).toBe(0)
    expect(propose(15)).toBeUndefined()
    expect(propose(5)).toBeUndefined()
    expect(propose(1)).toBe("uncommittedFull")
  })
})
