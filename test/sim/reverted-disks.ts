/**
 * Simulates the layer above Raft while the servers' disks are copied and reverted: the real store in memory, its
 * nonces, the stream of changes and the cluster states of three clients. Invariant I22: a client reports a loss exactly
 * if it has seen a change that the store has lost, and then has the store's networks.
 */
import { ClusterStateReplica, type ClusterStateSnapshot } from "../../src/agent/cluster-state/replica.ts"
import { silentLog } from "../../src/base/log.ts"
import { ManualClock } from "../../src/base/manual-clock.ts"
import type { Cluster } from "../../src/cluster/cluster.ts"
import { put, remove } from "../../src/cluster/records.ts"
import { ClusterStateStream } from "../../src/cluster/stream/cluster-state-stream.ts"
import { RevisionNonces, NONCE_INTERVAL_MS } from "../../src/cluster/stream/revision-nonces.ts"
import { recordKey } from "../../src/model/resources.ts"
import { networkRecord } from "../../src/overlay/fixture.ts"
import { openMemoryStore } from "../../src/store/open-memory.ts"
import type { Store, Transaction } from "../../src/store/store.ts"
import { SeededRandom } from "../support/seeded-random.ts"
import { REPLICA_ALONE } from "../../src/agent/cluster-state/fixture.ts"

const EVENTS = 60
const CLIENTS = 3
const WEIGHTS = { change: 8, key: 4, copy: 1, revert: 1, restart: 1, leave: 3, follow: 3, followLagging: 2 }

export interface RevertResult {
  reverts: number
  /** Losses that clients have reported, and those among them where the store had passed the client's revision. */
  losses: number
  passedLosses: number
  failure: string | null
}

/** A committed transaction. `isChange` is false for a write of a user's key, which no client sees. */
interface Commit {
  transaction: Transaction
  isChange: boolean
}

interface Client {
  replica: ClusterStateReplica | null
  cache: ClusterStateSnapshot | null
  /** The last change that the client has seen. */
  seen: Commit | undefined
  /** The last commit whose revision the client may have seen. */
  reached?: Commit | undefined
}

export function simulateReverts(seed: number): Promise<RevertResult> {
  return new RevertSimulation(seed).run()
}

const settle = () => new Promise((resolve) => setImmediate(resolve))

class RevertSimulation {
  readonly #random: SeededRandom
  readonly #clock = new ManualClock()
  readonly #clients = Array.from({ length: CLIENTS }, (): Client => ({ replica: null, cache: null, seen: undefined }))
  readonly #result: RevertResult = { reverts: 0, losses: 0, passedLosses: 0, failure: null }
  readonly #stores: Store[] = []
  #log: Commit[] = []
  #copy: Commit[] = []
  #leader!: { store: Store; nonces: RevisionNonces; stream: ClusterStateStream }

  constructor(seed: number) {
    this.#random = new SeededRandom(seed)
  }

  async run(): Promise<RevertResult> {
    await this.#boot()
    for (let count = 0; count < EVENTS && this.#result.failure === null; count++) {
      this.#clock.advance(NONCE_INTERVAL_MS)
      await this.#perform(this.#random.weighted(WEIGHTS), this.#random.pick(this.#clients))
    }
    for (const client of this.#clients) this.#leave(client)
    for (const store of this.#stores) await store.close()
    return this.#result
  }

  async #perform(event: keyof typeof WEIGHTS, client: Client): Promise<void> {
    if (event === "change") await this.#change()
    else if (event === "key") await this.#leader.store.transact({ operations: [put("kv/count", this.#random.next())] })
    else if (event === "copy") this.#copy = [...this.#log]
    else if (event === "leave") this.#leave(client)
    else if (event === "follow") await this.#follow(client, this.#leader.stream)
    else if (event === "followLagging") await this.#followLagging(client)
    else {
      for (const each of this.#clients) this.#leave(each)
      if (event === "revert") {
        this.#log = [...this.#copy]
        this.#result.reverts++
      }
      await this.#boot()
    }
  }

  /** Few names and values, so that both histories often have the same records at the same revision. */
  async #change(): Promise<void> {
    const id = this.#random.pick(["red", "blue"])
    const key = recordKey("networks", id)
    const isRemoval = this.#leader.store.get(key) !== undefined
    await this.#leader.nonces.transact({ operations: [isRemoval ? remove(key) : put(key, networkRecord(id, 256))] })
    await settle()
    for (const client of this.#clients) if (client.replica) client.seen = this.#log.at(-1)
  }

  /** Opens a store that has applied these commits. */
  async #open(commits: readonly Commit[]) {
    const store = openMemoryStore({ clock: this.#clock })
    this.#stores.push(store)
    await store.transact({ operations: [put("ovl/cluster", {})] })
    for (const { transaction } of commits) await store.transact(transaction)
    const nonces = new RevisionNonces({ store, clock: this.#clock, random: this.#random })
    return { store, nonces, stream: new ClusterStateStream({ store, clock: this.#clock, history: nonces }) }
  }

  async #boot(): Promise<void> {
    this.#leader = await this.#open(this.#log)
    const { store } = this.#leader
    const transact = store.transact.bind(store)
    store.transact = (transaction) => {
      this.#log.push({
        transaction,
        isChange: transaction.operations.some((each) => "key" in each && each.key.startsWith("ovl/")),
      })
      return transact(transaction)
    }
  }

  /** The follower has only a part of the log, and gets the rest when it asks the leader. */
  async #followLagging(client: Client): Promise<void> {
    const applied = this.#random.whole(0, this.#log.length)
    const { store, stream } = await this.#open(this.#log.slice(0, applied))
    const missing = this.#log.slice(applied)
    const catchUp = async () => {
      for (const { transaction } of missing.splice(0)) await store.transact(transaction)
    }
    let caughtUp: Promise<void> | undefined
    store.barrier = () => (caughtUp ??= catchUp())
    await this.#follow(client, stream, () => store.barrier())
    this.#leave(client)
  }

  /** The client starts from its cache, as after a restart of its daemon. */
  async #follow(client: Client, stream: ClusterStateStream, catchUp = async () => {}): Promise<void> {
    this.#leave(client)
    let hasReported = false
    const follow: Cluster["follow"] = (from, onBatch, onEnd, _, position) =>
      stream.subscribe(from, onBatch, onEnd, null, position)
    const replica = new ClusterStateReplica({
      ...REPLICA_ALONE,
      cluster: { follow },
      clock: this.#clock,
      log: silentLog,
      onBatch: () => {},
      lostRecords: {
        begin: () => {
          hasReported = true
        },
      },
    })
    if (client.cache) replica.restore(client.cache)
    replica.start()
    await settle()
    await catchUp()
    await settle()
    this.#judge(client, replica, hasReported)
    client.replica = replica
    client.reached = this.#log.at(-1)
    client.seen = this.#log.findLast(({ isChange }) => isChange)
  }

  #judge({ seen, reached, cache }: Client, replica: ClusterStateReplica, hasReported: boolean): void {
    const { store, stream } = this.#leader
    const revision = cache?.revision ?? 0
    const isLost = (commit: Commit | undefined) => commit !== undefined && !this.#log.includes(commit)
    // A client also knows the revision of its snapshot, and so may notice a lost key.
    const hasLost = isLost(seen) || (hasReported && isLost(reached))
    const [found, stored] = [replica.clusterState, stream.currentClusterState()].map(({ networks }) =>
      [...networks.keys()].sort().join(),
    )
    if (hasReported !== hasLost)
      this.#result.failure = `a client at revision ${revision} reports ${hasLost ? "no loss" : "a loss"} at ${store.revision}`
    else if (found !== stored) this.#result.failure = `a client has the networks "${found}", the store "${stored}"`
    if (hasLost) this.#result.losses++
    if (hasLost && revision <= store.revision) this.#result.passedLosses++
  }

  #leave(client: Client): void {
    if (client.replica === null) return
    client.cache = client.replica.snapshot()
    client.replica.close()
    client.replica = null
  }
}
