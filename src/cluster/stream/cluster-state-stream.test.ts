/**
 * Makes random changes to the store, and checks that paced subscribers, which receive the changes encoded as between
 * nodes, end with the store's cluster state.
 */
import { expect, spyOn, test } from "bun:test"
import * as fc from "fast-check"
import { assert } from "../../base/assert.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import { ClusterState, type ChangeBatch } from "../../model/cluster-state.ts"
import { aliveKey, nodeAccessKey } from "../../model/store/keys.ts"
import { recordKey } from "../../model/resources.ts"
import { endpointRecord, GREEN, networkRecord, nodeRecord, RED } from "../../overlay/fixture.ts"
import { openMemoryStore } from "../../store/open-memory.ts"
import type { Operation } from "../../store/store.ts"
import type { ClusterStateSubscription } from "../cluster.ts"
import { put, remove } from "../records.ts"
import { batchAssembler, BatchSender } from "../rpc/batch-messages.ts"
import { ClusterStateStream } from "./cluster-state-stream.ts"
import { withWholeIds } from "./short-ids.ts"
import { UNPACED_STREAMS_MAX } from "./stream-pacer.ts"

const FOLLOWERS = UNPACED_STREAMS_MAX + 2
const NETWORKS = [RED, GREEN]
const idOf = (n: number) => n.toString(16).padStart(6, "0").padEnd(64, "0")
/**
 * Returns the id of a node that does not subscribe, and whose id has the same first digits as that of subscriber `n`.
 */
const twinOf = (n: number) => idOf(n).replace(/0$/, "1")
const putNode = (id: string, changes = {}) =>
  put(recordKey("nodes", id), nodeRecord(id, "192.168.1.51", { role: "client", version: "0.4.0", ...changes }))

class Follower {
  readonly clusterState = new ClusterState()
  #subscription: ClusterStateSubscription | null = null

  constructor(
    readonly id: string,
    readonly networkId: string,
  ) {}

  follow(stream: ClusterStateStream, clock: ManualClock): void {
    this.leave()
    const assemble = batchAssembler((batch) => this.#apply(batch), expect.unreachable)
    const sender = new BatchSender(clock, assemble)
    const node = { nodeId: this.id, interest: { networks: [this.networkId], fresh: [] }, isRemote: true }
    this.#subscription = stream.subscribe(
      this.clusterState.revision,
      (batch) => sender.push(batch, () => {}),
      () => {},
      node,
    )
  }

  leave(): void {
    this.#subscription?.close()
  }

  #apply(batch: ChangeBatch): void {
    assert(batch.opening || batch.revision > this.clusterState.revision, "revision out of order")
    this.clusterState.apply(withWholeIds(batch, this.clusterState.nodes)!)
  }
}

async function open() {
  const clock = new ManualClock()
  const store = openMemoryStore({ clock })
  const followers = Array.from({ length: FOLLOWERS }, (_, n) => new Follower(idOf(n), NETWORKS[n % 2]!))
  const networks = NETWORKS.map((id, n) => put(recordKey("networks", id), networkRecord(id, 256 + n)))
  await store.transact({ operations: [...networks, ...followers.map(({ id }) => putNode(id))] })
  const stream = new ClusterStateStream({ store, clock, bigAboveClients: FOLLOWERS })
  for (const follower of followers) follower.follow(stream, clock)
  return { clock, store, stream, followers }
}

const WRITES: Record<string, (n: number, step: number) => Operation[]> = {
  revive: (n) => [put(aliveKey(idOf(n)), true)],
  fail: (n) => [remove(aliveKey(idOf(n))), remove(aliveKey(idOf(n + 1)))],
  join: (n) => [putNode(twinOf(n)), put(aliveKey(twinOf(n)), true)],
  remove: (n) => [remove(recordKey("nodes", twinOf(n))), remove(aliveKey(twinOf(n)))],
  move: (n, step) => [putNode(idOf(n), { address: `192.168.2.${step}` })],
  access: (n, step) => [put(nodeAccessKey(idOf(n)), step)],
  attach: (n) => [
    put(
      recordKey("endpoints", `e${n}`),
      endpointRecord(n, NETWORKS[n % 2]!, idOf(n), `10.0.0.${n + 2}/24`, { id: `e${n}` }),
    ),
  ],
  detach: (n) => [remove(recordKey("endpoints", `e${n}`))],
  rename: (_, step) => [put(recordKey("networks", RED), networkRecord(RED, 256, { name: `red${step}` }))],
  unrelated: (_, step) => [put("ovl/cursors/test", step)],
}
const OTHERS = ["flush", "turn", "leave", "follow", "commit"]
const steps = fc.array(fc.tuple(fc.constantFrom(...Object.keys(WRITES), ...OTHERS), fc.nat(3)), { size: "medium" })

function summary(clusterState: ClusterState, networkId: string) {
  const { revision, alive, nodes, networks } = clusterState
  return {
    revision,
    alive: [...alive].sort(),
    records: [...nodes.values(), ...networks.values()].map((each) => JSON.stringify(each)).sort(),
    endpoints: Array.from(clusterState.endpointsOf(networkId), ({ id }) => id).sort(),
  }
}

test("every subscriber ends with the store's nodes, liveness and endpoints of its network", async () => {
  const property = fc.property(steps, async (sequence) => {
    const { clock, store, stream, followers } = await open()
    const writes: Promise<unknown>[] = []
    const left: Set<Follower> = new Set()
    for (const [step, [what, n]] of sequence.entries()) {
      const follower = followers[n]!
      // Consecutive writes are not awaited one by one, so that the store applies them together.
      if (what in WRITES) writes.push(store.transact({ operations: WRITES[what]!(n, step) }))
      else await Promise.all(writes)
      if (what === "flush") stream.pacer.flush(follower.id)
      if (what === "turn") clock.advance(40)
      if (what === "leave" && left.add(follower)) follower.leave()
      if (what === "follow" && left.delete(follower)) follower.follow(stream, clock)
    }
    await Promise.all(writes)
    for (const follower of left) follower.follow(stream, clock)
    await Promise.resolve()
    clock.advance(1_000)
    const stored = new ClusterStateStream({ store, clock }).currentClusterState()
    for (const { clusterState, networkId } of [...followers.slice(0, 5), followers.at(-1)!])
      expect(summary(clusterState, networkId)).toEqual(summary(stored, networkId))
    await store.close()
  })
  await fc.assert(property, { numRuns: 40 })
})

test("revisions that are applied together do not make a subscriber read the whole store again", async () => {
  const { store, stream } = await open()
  const seen: number[] = []
  stream.subscribe(
    0,
    () => seen.push(stream.currentClusterState().alive.size),
    () => {},
  )
  await Promise.resolve()
  const range = spyOn(store, "range")
  await Promise.all([0, 1, 2].map((n) => store.transact({ operations: WRITES.revive!(n, 0) })))
  expect([seen, range.mock.calls.length]).toEqual([[0, 1, 2, 3], 0])
  await store.close()
})
