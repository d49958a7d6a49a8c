import { expect, test } from "bun:test"
import { OvlError } from "../../base/errors.ts"
import { silentLog } from "../../base/log.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import type { ChangeBatch } from "../../model/cluster-state.ts"
import { endpointRecord, NODE_1, networkRecord } from "../../overlay/fixture.ts"
import type { Cluster } from "../../cluster/cluster.ts"
import { retryDelayMs, ClusterStateReplica } from "./replica.ts"
import { REPLICA_ALONE } from "./fixture.ts"
import { nextTurn } from "../../../test/support/wait.ts"

/** Returns a fake cluster that has only the method `follow`, and the list of the change streams opened with it. */
function stream() {
  const follows: { from: number; send: (batch: ChangeBatch) => void; end: (error: OvlError) => void }[] = []
  const cluster = {
    follow: (from: number, send: (batch: ChangeBatch) => void, end: (error: OvlError) => void) => {
      follows.push({ from, send, end })
      return { close: () => {} }
    },
  } as unknown as Cluster
  return { cluster, follows }
}

const batch = (revision: number, snapshot = false): ChangeBatch => ({ revision, snapshot, changes: [] })
const lost = new OvlError("peer_closed", "gone")

function start() {
  const clock = new ManualClock()
  const { cluster, follows } = stream()
  const seen: number[] = []
  const replica = new ClusterStateReplica({
    ...REPLICA_ALONE,
    cluster,
    clock,
    log: silentLog,
    onBatch: ({ revision }) => seen.push(revision),
  })
  replica.start()
  return { clock, follows, replica, seen }
}

test("reopens a broken stream from the last revision, with growing delays", () => {
  const { clock, follows, replica } = start()
  follows[0]?.send(batch(5, true))
  follows[0]?.send(batch(6))
  follows[0]?.end(lost)
  expect(replica.following).toBe(false)
  clock.advance(50)
  expect(follows.map((each) => each.from)).toEqual([0, 6])
  follows[1]?.end(lost)
  clock.advance(50)
  expect(follows.length).toBe(2)
  clock.advance(50)
  expect(follows.length).toBe(3)
})

test("a wait for a revision, which a server has just named, reopens the stream at once", async () => {
  const { follows, replica } = start()
  follows[0]?.send(batch(5, true))
  follows[0]?.end(lost)
  const reached = replica.waitForRevision(6)
  expect(follows.map((each) => each.from)).toEqual([0, 5])
  follows[1]?.send(batch(6))
  await reached
})

test("with etcd, a revision counts as reached only while the stream confirms the cluster state's position", async () => {
  const { follows, replica } = start()
  follows[0]?.send({ ...batch(9, true), position: { term: 1, lease: "a", record: 9 } })
  follows[0]?.end(lost)
  const reached = replica.waitForRevision(6).then(() => replica.clusterState.revision)
  for (let turn = 0; turn < 10; turn++) await Promise.resolve()
  follows[1]?.send({ ...batch(6, true), opening: { head: 6, networks: null, isRewound: true } })
  expect(await reached).toBe(6)
})

test("clients spread their attempts over a time that grows with the cluster", () => {
  const delays = (nodes: number) => ["0000", "4000", "8000"].map((id) => retryDelayMs(0, nodes, id))
  expect(delays(3)).toEqual([50, 50, 50])
  expect(delays(10_000)).toEqual([50, 1_300, 2_550])
})

test("a waiter resolves when its revision is reached, not earlier", async () => {
  const { follows, replica } = start()
  let woken = false
  const waiting = replica.waitForRevision(7).then(() => {
    woken = true
  })
  follows[0]?.send(batch(6, true))
  await Promise.resolve()
  expect(woken).toBe(false)
  follows[0]?.send(batch(7))
  await waiting
  expect(woken).toBe(true)
})

test("a wait times out and names the revision that was reached", async () => {
  const { clock, follows, replica } = start()
  follows[0]?.send(batch(3, true))
  const waiting = replica.waitForRevision(9)
  clock.advance(3_000)
  await expect(waiting).rejects.toMatchObject({ code: "replica_behind", kind: "unavailable" })
  await expect(waiting).rejects.toThrow("this node is at revision 3")
})

test("closing ends the waits and the stream", async () => {
  const { follows, replica, seen } = start()
  const waiting = replica.waitForRevision(9)
  replica.close()
  await expect(waiting).rejects.toMatchObject({ code: "daemon_stopping" })
  follows[0]?.send(batch(10, true))
  expect(seen).toEqual([])
})

test("a cached cluster state without the network of an own endpoint counts as synced only once that network is followed", async () => {
  const clock = new ManualClock()
  const { cluster, follows } = stream()
  const replica = new ClusterStateReplica({
    ...REPLICA_ALONE,
    cluster,
    clock,
    log: silentLog,
    onBatch: () => {},
    clientId: NODE_1,
  })
  let caughtUp = false
  void replica.synced.then(() => {
    caughtUp = true
  })
  const changes = ["red", "green"].map((id) => ({ type: "network" as const, id, value: networkRecord(id, 256) }))
  replica.restore({ revision: 3, epoch: 0, networks: ["red"], changes })
  replica.start()
  const opening = (networks: string[]) => ({ ...batch(replica.clusterState.revision), opening: { head: 5, networks } })
  follows[0]?.send(opening(["red"]))
  const own = endpointRecord(1, "green", NODE_1, "10.65.10.2/24")
  follows[0]?.send({ ...batch(5), changes: [{ type: "endpoint", id: own.id, value: own }] })
  await nextTurn()
  expect(caughtUp).toBe(false)
  clock.advance(0)
  follows[1]?.send(opening(["red", "green"]))
  await nextTurn()
  expect([caughtUp, replica.covers("green"), follows.length]).toEqual([true, true, 2])
})

test("a short id of no node in the cluster state makes it ask for a snapshot", () => {
  const { follows, replica } = start()
  follows[0]?.send(batch(5, true))
  follows[0]?.send({ ...batch(6), changes: [{ type: "alive", id: "abcdef", value: true }] })
  expect([follows.map((each) => each.from), replica.clusterState.revision]).toEqual([[0, 0], 5])
})
