/** Contract of the Raft transport over every transport: order, limits, identity checks, reconnecting. */
import { afterEach, beforeEach, describe, expect, test } from "bun:test"
import { OvlError } from "../../src/base/errors.ts"
import * as raft from "../support/raft-messages.ts"
import type { Message } from "../../src/raft/messages.ts"
import type { PeerIdentity } from "../../src/transport/peer.ts"
import { encodeRaftMessage } from "../../src/transport/raft/message-codec.ts"
import { RAFT_PIECE_METHOD, RAFT_POST_KIND } from "../../src/transport/raft/raft-transport.ts"
import { CLIENT, closed, CLUSTER, codeOf, type TransportHarness } from "./transport-harness.ts"
import { pace, staysTrue, until } from "../support/wait.ts"
import { RAFT_QUEUE_MAX_BYTES } from "../../src/transport/raft/send-queue.ts"
import { RaftServer, serverNamed } from "./transport-raft-server.ts"

const LARGE_PAYLOAD = new Uint8Array(1_000_000)

export function raftContract(transport: string, makeHarness: () => Promise<TransportHarness>): void {
  describe(`transport of Raft: ${transport}`, () => {
    let harness: TransportHarness
    let servers: RaftServer[]
    beforeEach(async () => {
      harness = await makeHarness()
      servers = []
    })
    afterEach(async () => {
      for (const server of servers) await server.close()
      await harness.dispose()
    })

    async function start(number: number): Promise<RaftServer> {
      const server = await RaftServer.start(harness, serverNamed(number))
      servers.push(server)
      return server
    }

    /** Servers that are each other's peers and connected. */
    async function group(count: number): Promise<RaftServer[]> {
      const created = await Promise.all(Array.from({ length: count }, (_, i) => start(i + 1)))
      for (const server of created) server.knows(created)
      await until(() => created.every((server) => server.reached === count - 1))
      return created
    }
    const pair = async () => (await group(2)) as [RaftServer, RaftServer]

    const route = (from: RaftServer, to: RaftServer) => ({ from: from.raftId, to: to.raftId, term: 1 })
    const append = (
      from: RaftServer,
      to: RaftServer,
      index: number,
      data = new Uint8Array([index & 255]),
    ): Message => ({ ...route(from, to), ...raft.append([index - 1, 0], [raft.command(index, 1, data)], 0) })
    const heartbeat = (from: RaftServer, to: RaftServer, commit = 0) => raft.heartbeat(route(from, to), commit)
    const appended = ({ got }: RaftServer) =>
      got.flatMap((m) => (m.type === "appendEntries" ? m.entries[0]!.index : []))
    const heartbeats = ({ got }: RaftServer) => got.flatMap((m) => (m.type === "heartbeat" ? m.leaderCommit : []))

    test("messages arrive at their receiver, in both directions", async () => {
      const [a, b, c] = (await group(3)) as [RaftServer, RaftServer, RaftServer]
      const vote = raft.requestVote(route(a, c), { index: 7, term: 2 })
      const answer: Message = { type: "voteResponse", ...route(c, a), isGranted: false }
      a.transport.send([append(a, b, 1), vote])
      c.transport.send([answer])
      await until(() => a.got.length + b.got.length + c.got.length === 3)
      expect([a.got, b.got, c.got]).toEqual([[answer], [append(a, b, 1)], [vote]])
    })

    test("entries and heartbeats keep their order", async () => {
      const [a, b] = await pair()
      for (let i = 1; i <= 500; i++) a.transport.send([append(a, b, i), heartbeat(a, b, i)])
      await until(() => b.got.length === 1_000)
      const counted = Array.from({ length: 500 }, (_, i) => i + 1)
      expect(appended(b)).toEqual(counted)
      expect(heartbeats(b)).toEqual(counted)
    })

    test("messages for non-members are dropped", async () => {
      const [a, b] = await pair()
      a.transport.send([raft.heartbeat({ ...route(a, b), to: 99 }), heartbeat(a, b)])
      await until(() => b.got.length > 0)
      expect(b.got).toEqual([heartbeat(a, b)])
    })

    test("undelivered entries are dropped, oldest first, within limits; heartbeats are kept", async () => {
      const a = await start(1)
      const b = await start(2)
      const held = await a.addPausablePeer(b, harness)
      await until(() => a.reached === 1)
      held.freeze()
      for (let i = 1; i <= 60; i++) a.transport.send([append(a, b, i, LARGE_PAYLOAD), heartbeat(a, b, i)])
      await until(() => a.unreachable.length > 0)
      const [state] = a.transport.peers()
      expect(state?.droppedMessages).toBeGreaterThan(20)
      expect(state?.queuedBytes).toBeLessThan(1.2 * RAFT_QUEUE_MAX_BYTES)
      expect(new Set(a.unreachable)).toEqual(new Set([b.raftId]))
      held.thaw()
      await until(() => heartbeats(b).length === 60 && appended(b).includes(60))
      expect(heartbeats(b)).toEqual(Array.from({ length: 60 }, (_, i) => i + 1))
      const indexes = appended(b)
      expect(indexes).toEqual(indexes.toSorted((x, y) => x - y))
      expect(indexes.length).toBe(60 - (state?.droppedMessages ?? 0))
    })

    test("a stopped server is reported at once and reconnected when it is back", async () => {
      const [a, b] = await pair()
      await b.close()
      await until(() => a.lost.length === 1)
      expect(a.lost).toEqual([`${b.raftId} ${b.identity.nodeId}`])
      await until(() => a.transport.peers()[0]?.lastError?.code === "peer_refused")
      a.transport.send([heartbeat(a, b)])
      await until(() => a.unreachable.includes(b.raftId))
      await b.listen(harness, b.port)
      await until(() => a.reached === 1)
      a.transport.send([heartbeat(a, b, 2)])
      await until(() => b.got.some((m) => "leaderCommit" in m && m.leaderCommit === 2))
      expect(a.lost.length).toBe(1)
    })

    test("connects to a server's new address, and disconnects a removed one", async () => {
      const [a, b] = await pair()
      await b.close()
      await b.listen(harness)
      a.knows([a, b])
      await until(() => a.reached === 1)
      a.knows([a])
      expect(a.transport.peers()).toEqual([])
      await until(() => b.connections === 0)
      a.knows([b])
      await until(() => a.reached === 1)
      a.knows([])
      await until(() => b.connections === 0)
      expect(a.lost.length).toBe(1)
    })

    test("a different server at the address receives nothing, and is logged once", async () => {
      const a = await start(1)
      const b = await start(2)
      const c = await start(3)
      a.transport.setPeers(new Map([[b.raftId, { nodeId: b.identity.nodeId, address: c.address }]]))
      for (let i = 0; i < 20; i++) {
        a.transport.send([heartbeat(a, b)])
        await pace(20)
      }
      await until(() => a.refused.length > 0)
      expect(c.got).toEqual([])
      expect(c.connections).toBe(0)
      expect(a.refused).toEqual([`${b.identity.nodeId} peer_wrong_node`])
      expect(a.log.filter((line) => line.includes("has this address"))).toHaveLength(1)
      expect(a.transport.peers()[0]).toMatchObject({ connected: false, lastError: { code: "peer_wrong_node" } })
    })

    test("a removed server is disconnected, with the reason, once", async () => {
      const [a, b] = await pair()
      b.members.delete(a.identity.nodeId)
      b.disconnect(a.identity.nodeId)
      await until(() => a.refused.length > 0)
      await staysTrue(() => a.refused.length === 1, 200)
      expect(a.refused).toEqual([`${b.identity.nodeId} not_member`])
      expect(a.lost).toEqual([])
      expect(a.reached).toBe(0)
      b.members.add(a.identity.nodeId)
      await until(() => a.reached === 1)
    })

    test("a snapshot is fetched in pieces", async () => {
      const [a, b] = await pair()
      const rows = new Uint8Array(1_048_576).fill(7)
      b.piece = ({ snapshotIndex, snapshotTerm, cursor }) =>
        cursor === null ? { rows, next: `${snapshotIndex}/${snapshotTerm}` } : { rows: new Uint8Array(0), next: null }
      const ask = (cursor: string | null) => ({ snapshotIndex: 10, snapshotTerm: 2, cursor })
      const first = await a.transport.fetchPiece(b.raftId, ask(null))
      expect([Bun.hash(first.rows), first.next]).toEqual([Bun.hash(rows), "10/2"])
      expect(await a.transport.fetchPiece(b.raftId, ask(first.next))).toEqual({ rows: new Uint8Array(0), next: null })
      b.piece = () => {
        throw new OvlError("snapshot_expired", "snapshot: no longer kept")
      }
      expect(await codeOf(a.transport.fetchPiece(b.raftId, ask(null)))).toBe("snapshot_expired")
      b.piece = () => ({ rows: "none", next: null }) as never
      expect(await codeOf(a.transport.fetchPiece(b.raftId, ask(null)))).toBe("raft_piece_malformed")
      expect(await codeOf(a.transport.fetchPiece(99, ask(null)))).toBe("peer_unknown")
      await b.close()
      expect(await codeOf(a.transport.fetchPiece(b.raftId, ask(null)))).toMatch(/^peer_(closed|refused)$/)
    })

    test("clients, forged senders and malformed messages are disconnected and ignored", async () => {
      const [a, b] = await pair()
      const vote = (from: number, to: number) =>
        encodeRaftMessage(raft.requestVote({ from, to, term: 9 }, { index: 0, term: 0 }))
      const postAs = async (identity: PeerIdentity, bytes: Uint8Array, kind = RAFT_POST_KIND) => {
        const connection = await harness.connect({ address: b.address, expect: CLUSTER }, identity)
        connection.post(kind, bytes)
        return await closed(connection)
      }
      expect(await postAs(CLIENT, vote(a.raftId, b.raftId))).toBe("server_only")
      expect(await postAs({ ...a.identity, role: "client" }, vote(a.raftId, b.raftId))).toBe("server_only")
      expect(await postAs(serverNamed(3), vote(a.raftId, b.raftId))).toBe("raft_message_forged")
      expect(await postAs(b.identity, vote(a.raftId, b.raftId))).toBe("raft_message_forged")
      expect(await postAs(a.identity, vote(a.raftId, 99))).toBe("raft_message_forged")
      expect(await postAs(a.identity, vote(a.raftId, b.raftId).subarray(0, 30))).toBe("raft_message_malformed")
      expect(await postAs(a.identity, new Uint8Array(0))).toBe("raft_message_malformed")
      expect(await postAs(a.identity, vote(a.raftId, b.raftId), 2)).toBe("protocol_violation")
      expect(b.got).toEqual([])
      const client = await harness.connect({ address: b.address, expect: CLUSTER }, CLIENT)
      const request = { snapshotIndex: 1, snapshotTerm: 1, cursor: null }
      expect(await codeOf(client.call(RAFT_PIECE_METHOD, request))).toBe("server_only")
      const server = await harness.connect({ address: b.address, expect: CLUSTER }, a.identity)
      expect(await codeOf(server.call(RAFT_PIECE_METHOD, { ...request, snapshotIndex: -1 }))).toBe(
        "raft_piece_malformed",
      )
      a.transport.send([heartbeat(a, b)])
      await until(() => b.got.length === 1)
    })

    test("after closing, nothing is sent, connected or received", async () => {
      const [a, b] = await pair()
      a.transport.close()
      a.transport.close()
      a.transport.send([heartbeat(a, b)])
      a.knows([a, b])
      expect(a.transport.peers()).toEqual([])
      await until(() => b.connections === 0)
      expect([a.lost, a.unreachable, b.got]).toEqual([[], [], []])
    })
  })
}
