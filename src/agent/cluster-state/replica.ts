/**
 * This node's copy of the cluster state. The replica applies the cluster's change stream, each revision once and in
 * order, and continues from the last revision after a disconnect.
 *
 * A server follows everything. A client follows the endpoints only of networks that it takes part in: the first attach
 * adds a network, and NETWORK_LINGER_MS after the last detach the network is dropped. A client with a stock of addresses
 * follows everything too, because it may join any network without a server.
 */
import { Timer } from "../../base/clock.ts"
import { OvlError } from "../../base/errors.ts"
import { INTEREST_MAX_NETWORKS, SERVER_CALL_BUDGET_MS } from "../../base/limits.ts"
import { ClusterState, type Change, type ChangeBatch } from "../../model/cluster-state.ts"
import type { LogPosition } from "../../model/store/log-position.ts"
import { snapshotOf } from "../../cluster/stream/interest-filter.ts"
import { withWholeIds } from "../../cluster/stream/short-ids.ts"
import type { ClusterStateSubscription, Interest } from "../../cluster/cluster.ts"
import type { AgentContext, BatchSource } from "../components.ts"
import { ClusterStateWaiters } from "./waiters.ts"
import type { KeptRecords } from "./kept-records.ts"
import type { LossReporter } from "./loss-reporter.ts"
import type { LostRecords } from "./lost-records.ts"
import { readClusterState } from "./read.ts"

/** How long a caller waits to read its own write. */
const REPLICA_WAIT_MS = 3_000
/** A client keeps following a network for this time after its last endpoint there is gone. */
export const NETWORK_LINGER_MS = 5_000
/** Delay before the stream is opened again; doubled after each failure. */
const REPLICA_RETRY_MIN_MS = 50
const REPLICA_RETRY_MAX_MS = 2_000
const REPLICA_RETRY_SPREAD_MS_PER_NODE = 0.5

/** The cluster state at one revision. */
export interface ClusterStateSnapshot {
  revision: number
  /** The cluster's recovery epoch; revisions of different epochs cannot be compared. */
  epoch: number
  position?: LogPosition
  /** When the last batch arrived, in milliseconds since the epoch. A file of an earlier release may lack it. */
  seenAtMs?: number
  /** Networks whose endpoints are all included; null: every network. */
  networks: string[] | null
  changes: Change[]
}

/** Returns the snapshot with a recovery epoch that no cluster has. */
export function withImpossibleEpoch(snapshot: ClusterStateSnapshot): ClusterStateSnapshot {
  return { ...snapshot, epoch: -1 }
}

export interface ClusterStateReplicaOptions extends Pick<AgentContext, "clock" | "log"> {
  cluster: Pick<AgentContext["cluster"], "follow">
  /** Called synchronously after each batch was applied and before any waiter is resolved. */
  onBatch: (batch: ChangeBatch, source: BatchSource) => void
  /** Returns a promise for the work that `onBatch` has left running in the background; null if none is left. */
  pendingWork: () => Promise<unknown> | null
  /** A client's own id. It is null on a server, which follows everything. */
  clientId: string | null
  /** True for endpoints that this node has withdrawn and the cluster has not removed yet. */
  isWithdrawn: (id: string) => boolean
  /** The cluster's recovery epoch, as last received. */
  epoch: () => number
  /** Keeps the records that the cluster has lost in a recovery or restore. */
  lostRecords: Pick<LostRecords, "begin"> | null
  lossReporter: Pick<LossReporter, "begin" | "forget" | "warnOfOpened"> | null
  kept: Pick<KeptRecords, "complete" | "endpoints"> | null
  /** Further networks that a client follows. */
  alsoNeeded: () => readonly string[]
}

/** Where a change stream starts: after the known `revision` if possible, or always with a `snapshot`. */
type Start = "revision" | "snapshot"

export class ClusterStateReplica {
  readonly clusterState = new ClusterState()
  /** True while the stream is connected. */
  following = false
  /** Resolves when the cluster state has caught up with the cluster for the first time. */
  readonly synced: Promise<void>
  /** Resolves when `synced` does, or when no server answers and the cluster state from the disk must be used. */
  readonly usable: Promise<void>
  readonly #synced = Promise.withResolvers<void>()
  readonly #givenUp = Promise.withResolvers<void>()
  #follower: ClusterStateSubscription | null = null
  readonly #retryTimer: Timer
  readonly #narrowing: Timer
  #failures = 0
  #closed = false
  #lastError: OvlError | null = null
  /** The networks whose endpoints are all in the cluster state; null means every network. */
  #covered: Set<string> | null
  /** Number of attaches in progress by network. */
  readonly #holds = new Map<string, number>()
  /** Networks that the current stream was opened for; null: every network. */
  #requested: Set<string> | null = null
  #head = 0
  /** The recovery epoch of the cluster state, and the epoch that the stream was opened with. */
  #epoch: number | null = null
  #requestedEpoch = 0
  /**
   * The log position of the last batch. A server whose history lacks that position uses the same revision numbers for
   * other changes.
   */
  #position: LogPosition | undefined
  #seenAtMs: number | undefined
  readonly #waiters: ClusterStateWaiters

  constructor(private readonly options: ClusterStateReplicaOptions) {
    this.#retryTimer = new Timer(options.clock, () => this.#restartStream())
    this.#narrowing = new Timer(options.clock, () => this.#narrow())
    this.#waiters = new ClusterStateWaiters(options.clock)
    this.#covered = options.clientId === null ? null : new Set()
    this.synced = this.#synced.promise
    this.usable = Promise.race([this.synced, this.#givenUp.promise])
  }

  start(): void {
    this.#follow()
  }

  /** Opens the change stream at once if it is waiting for its next attempt. Call when a server has answered. */
  reconnect(): void {
    if (this.#follower === null && this.#retryTimer.isPending) this.#restartStream()
  }

  /** Replaces this node's cluster state by a new snapshot from the cluster. */
  reload(): void {
    this.#restartStream("snapshot")
  }

  close(): void {
    this.#closed = true
    this.#follower?.close()
    this.#retryTimer.close()
    this.#narrowing.close()
    const error = new OvlError("daemon_stopping", "cannot wait: the daemon is stopping")
    this.#waiters.rejectAll(error)
  }

  /** Loads the cached cluster state, before the first connection to a server. */
  restore(known: ClusterStateSnapshot): void {
    const { revision, networks, epoch } = known
    const batch = this.#withLocalChanges({ revision, snapshot: true, changes: known.changes })
    this.clusterState.apply(batch)
    this.#covered = this.options.clientId === null || networks === null ? null : new Set(networks)
    this.#epoch = epoch
    this.#position = known.position
    this.#seenAtMs = known.seenAtMs
    this.options.onBatch(batch, "disk")
  }

  /** Returns the cluster state for the cache on disk; null while it is empty. */
  snapshot(): ClusterStateSnapshot | null {
    if (this.#epoch === null || this.clusterState.revision === 0) return null
    const networks = this.#covered && [...this.#covered]
    const { revision, changes } = snapshotOf(this.clusterState, null)
    return { revision, epoch: this.#epoch, position: this.#position, seenAtMs: this.#seenAtMs, networks, changes }
  }

  /** Whether all endpoints of the network are in this node's cluster state. */
  covers(networkId: string): boolean {
    return this.#covered === null || this.#covered.has(networkId)
  }

  /**
   * Resolves when the cluster state has reached `revision`, and the kernel has followed. Errors: `replica_behind`
   * (unavailable) after REPLICA_WAIT_MS.
   */
  async waitForRevision(revision: number): Promise<void> {
    // Also wait for an open stream: the server that named the revision may have lost this node's log position.
    const isDone = () => this.clusterState.revision >= revision && (this.following || !this.#position)
    if (!isDone()) this.reconnect()
    await this.#waiters.wait({ isDone, failuresAllowed: Number.POSITIVE_INFINITY }, REPLICA_WAIT_MS, () =>
      replicaBehind(revision, this.clusterState.revision),
    )
    await this.options.pendingWork()
  }

  /**
   * Resolves when all endpoints of these networks are in the cluster state. They stay there until the returned function
   * is called. Rejects, after SERVER_CALL_BUDGET_MS at the latest, with the stream's error or `no_server`
   * (unavailable).
   */
  async holdNetworks(networkIds: readonly string[]): Promise<() => void> {
    if (this.options.clientId === null) return () => {}
    for (const id of networkIds) this.#holds.set(id, (this.#holds.get(id) ?? 0) + 1)
    const isCovered = () => networkIds.every((id) => this.covers(id))
    try {
      // With a stream, tolerate one failure: it may just be reconnecting. Without one, the next failure is final.
      const covered = this.#waiters.wait(
        { isDone: isCovered, failuresAllowed: this.following ? 1 : 0 },
        SERVER_CALL_BUDGET_MS,
        () => this.#lastError ?? noServer(),
      )
      if (!isCovered()) this.#restartStream()
      await covered
    } catch (error) {
      this.#release(networkIds)
      throw error
    }
    return () => this.#release(networkIds)
  }

  /**
   * Returns a cluster state with all endpoints of these networks (null: of all networks): this node's own if it has
   * them, else a copy read from a server. Errors: `no_server`, and the stream's errors.
   */
  async completeClusterState(networkIds: readonly string[] | null): Promise<ClusterState> {
    if ([...(networkIds ?? this.clusterState.networks.keys())].every((id) => this.covers(id))) return this.clusterState
    const late = () => this.#lastError ?? noServer()
    return readClusterState({ ...this.options, networkIds, late, adjust: (batch) => this.#withoutWithdrawn(batch) })
  }

  /** Removes withdrawn endpoints from this node's cluster state, before the cluster removes them. */
  removeEndpoints(ids: readonly string[]): void {
    const known = ids.filter((id) => this.clusterState.endpoints.has(id))
    this.amend(known.map((id) => ({ type: "endpoint", id, value: null })))
    this.#scheduleNarrowing()
  }

  /** Applies changes that this node has made itself to its cluster state, whose revision stays the same. */
  amend(changes: Change[]): void {
    if (changes.length === 0) return
    this.clusterState.applyUnversioned(changes)
    this.options.onBatch({ revision: this.clusterState.revision, snapshot: false, changes }, "here")
  }

  #follow(from: Start = "revision"): void {
    const interest = this.#interest()
    this.#requested = interest ? new Set(interest.networks) : null
    this.#requestedEpoch = this.options.epoch()
    const sameEpoch = this.#epoch === null || this.#epoch === this.#requestedEpoch
    const complete = interest !== undefined || this.#covered === null
    this.#follower = this.options.cluster.follow(
      sameEpoch && complete && from === "revision" ? this.clusterState.revision : 0,
      (batch) => this.#receive(batch),
      (error) => this.#retry(error),
      interest,
      sameEpoch ? this.#position : undefined,
    )
  }

  #restartStream(from?: Start): void {
    this.#retryTimer.cancel()
    this.#follower?.close()
    this.#follow(from)
  }

  /** Returns the networks to request from the change stream; undefined requests all networks. */
  #interest(): Interest | undefined {
    if (this.#followsAll()) return undefined
    const needed = new Set([...(this.#covered ?? []), ...this.#neededNetworks()])
    if (needed.size > INTEREST_MAX_NETWORKS) return undefined
    return { networks: [...needed], fresh: [...needed].filter((id) => !this.covers(id)) }
  }

  #followsAll(): boolean {
    const { clientId } = this.options
    return clientId === null || Boolean(this.clusterState.nodes.get(clientId)?.stock?.share)
  }

  /** Networks that this node has endpoints or reservations on, or is attaching to. */
  #neededNetworks(): Set<string> {
    return new Set([...this.#ownNetworks(), ...this.#holds.keys(), ...this.options.alsoNeeded()])
  }

  /**
   * Returns the networks with endpoints of this node, and the networks of published services, which every node follows.
   */
  #ownNetworks(): string[] {
    return [
      ...this.clusterState.indexOfNode(this.options.clientId ?? "").byNetwork.keys(),
      ...this.clusterState.publishedNetworks(),
    ]
  }

  #receive(sent: ChangeBatch): void {
    if (this.#closed) return
    const received = withWholeIds(sent, this.clusterState.nodes)
    if (received === null) return this.#restartStream("snapshot")
    this.following = true
    this.#failures = 0
    this.#lastError = null
    const epochBefore = this.#epoch
    if (received.opening && !this.#isSameEpoch(received)) return this.#restartStream()
    const checked = this.#keepWhatIsLost(received, epochBefore)
    if (received.opening || received.position) this.#position = received.position
    this.#seenAtMs = this.options.clock.now()
    const batch = this.#withLocalChanges(this.#withMissedRemovals(checked))
    const { opening } = batch
    if (opening) {
      this.#head = opening.head
      this.#covered = opening.networks === null ? null : new Set(opening.networks)
    }
    // Endpoints of newly followed networks belong to the revision that is already known.
    if (opening && !batch.snapshot) this.clusterState.applyUnversioned(batch.changes)
    this.clusterState.apply(batch)
    this.options.onBatch(batch, "cluster")
    const misses = this.#hasUnfollowedNetwork()
    if (!misses && this.clusterState.revision >= this.#head) this.#synced.resolve()
    this.#waiters.check()
    // An empty batch may also free a network, because the end of a reservation is a revision without changes.
    if (
      opening ||
      batch.changes.length === 0 ||
      batch.changes.some(({ type, value }) => type === "service" || (type === "endpoint" && !value))
    )
      this.#scheduleNarrowing()
    if (misses || (this.#requested !== null && this.#followsAll())) this.#retryTimer.setUnlessPending(0)
  }

  /**
   * If the batch is a snapshot of an older state of the cluster (after a restore, a recovery or reverted disks), keeps
   * in this node's cluster state the endpoints and networks that the cluster has lost. Returns the batch to apply, in
   * which closed networks stay closed, except after a restore.
   */
  #keepWhatIsLost(batch: ChangeBatch, epochBefore: number | null): ChangeBatch {
    const { lostRecords, lossReporter, clock } = this.options
    const seenAtMs = this.#seenAtMs ?? clock.now()
    if (batch.snapshot && epochBefore !== null && epochBefore >= 0 && epochBefore !== this.#epoch) {
      lostRecords?.begin(this.clusterState, batch)
      // A recovery raises the epoch by one. A restore raises it to the time in seconds.
      if (this.#epoch === epochBefore + 1) return lossReporter?.begin(this.clusterState, seenAtMs, batch, true) ?? batch
      lossReporter?.forget()
      lossReporter?.warnOfOpened(this.clusterState, seenAtMs, batch)
      return batch
    }
    if (!batch.opening?.isRewound) return batch
    // Start the report of the lost changes first, so that the leader skips ahead in its allocation of addresses in the
    // networks that the cluster still has.
    const guarded = lossReporter?.begin(this.clusterState, seenAtMs, batch)
    lostRecords?.begin(this.clusterState, batch, "rewind")
    return guarded ?? batch
  }

  /**
   * Adds to a stream's first batch the removals that this node has missed. That batch lists the endpoints of newly
   * followed networks, and the server skips their earlier changes. So an endpoint of this node on such a network was
   * removed if the cluster state has it and the list lacks it.
   */
  #withMissedRemovals(batch: ChangeBatch): ChangeBatch {
    if (batch.snapshot || !batch.opening?.networks) return batch
    const listed = new Set(batch.changes.map(({ id }) => id))
    const known = this.clusterState.changesOn(batch.opening.networks.filter((id) => !this.covers(id)))
    const removals = known.filter(({ id }) => !listed.has(id) && !this.options.kept?.endpoints.has(id)).map(removalOf)
    return { ...batch, changes: [...removals, ...batch.changes] }
  }

  /**
   * Whether this node has an endpoint on a network that the stream does not include. This happens when an endpoint was
   * created just before a restart and the cached cluster state is older. Until the network is followed, its missing
   * endpoints mean nothing.
   */
  #hasUnfollowedNetwork(): boolean {
    if (this.#covered === null || this.#requested === null) return false
    const { clusterState } = this
    return this.#ownNetworks().some(
      (id) => clusterState.networks.has(id) && !this.covers(id) && !this.#requested!.has(id),
    )
  }

  /**
   * Records the epoch of a stream's first batch. Returns false if the cluster's recovery epoch has changed since the
   * stream was opened, which makes the known revision invalid.
   */
  #isSameEpoch(opening: ChangeBatch): boolean {
    const epoch = this.options.epoch()
    if (epoch !== this.#requestedEpoch && !opening.snapshot) return false
    this.#epoch = epoch
    return true
  }

  #retry(error: OvlError): void {
    if (this.#closed) return
    if (this.following) this.options.log.warn("change stream disconnected", { why: error.message })
    this.following = false
    this.#lastError = error
    this.#follower = null
    this.#retryTimer.set(retryDelayMs(this.#failures++, this.clusterState.nodes.size, this.options.clientId ?? ""))
    this.#waiters.streamFailed(error)
    if (this.clusterState.revision > 0) this.#givenUp.resolve()
  }

  #withLocalChanges(received: ChangeBatch): ChangeBatch {
    const batch = this.#withoutWithdrawn(received)
    return this.options.kept?.complete(batch) ?? batch
  }

  #withoutWithdrawn(batch: ChangeBatch): ChangeBatch {
    const { isWithdrawn } = this.options
    const unwanted = (change: Change) => change.type === "endpoint" && change.value !== null && isWithdrawn(change.id)
    if (!batch.changes.some(unwanted)) return batch
    return { ...batch, changes: batch.changes.filter((change) => !unwanted(change)) }
  }

  #release(networkIds: readonly string[]): void {
    for (const id of networkIds) {
      const count = this.#holds.get(id) ?? 0
      if (count > 1) this.#holds.set(id, count - 1)
      else this.#holds.delete(id)
    }
    this.#scheduleNarrowing()
  }

  #scheduleNarrowing(): void {
    if (!this.#narrowing.isPending && this.#unneededNetworks().length > 0) this.#narrowing.set(NETWORK_LINGER_MS)
  }

  #unneededNetworks(): string[] {
    if (this.#followsAll()) return []
    const needed = this.#neededNetworks()
    if (this.#covered === null && needed.size > INTEREST_MAX_NETWORKS) return []
    return [...(this.#covered ?? this.clusterState.networks.keys())].filter((id) => !needed.has(id))
  }

  /** Drops the networks that this node no longer takes part in. */
  #narrow(): void {
    const unwanted = this.#unneededNetworks()
    if (unwanted.length === 0) return
    this.#covered = new Set([...this.#neededNetworks()].filter((id) => this.covers(id)))
    this.amend(this.clusterState.changesOn(unwanted).map(removalOf))
    if (this.#follower) this.#restartStream()
  }
}

/**
 * Returns the delay before the stream is opened again. `failures` counts the earlier failures since the stream last
 * worked. The clients of a lost server spread their attempts by their ids, because the other servers accept only a few
 * handshakes at a time.
 */
export function retryDelayMs(failures: number, nodes: number, nodeId = ""): number {
  const position = (Number.parseInt(nodeId.slice(-4), 16) || 0) / 0x1_0000
  const spreadMs = Math.floor(position * nodes * REPLICA_RETRY_SPREAD_MS_PER_NODE)
  return Math.min(REPLICA_RETRY_MIN_MS * 2 ** failures, REPLICA_RETRY_MAX_MS) + spreadMs
}

function removalOf(change: Change): Change {
  return { ...change, value: null }
}

function replicaBehind(revision: number, present: number): OvlError {
  return new OvlError(
    "replica_behind",
    `a recent change has not arrived yet: this node is at revision ${present} of ${revision}`,
    {
      hint: "the change was made; `ovl status` shows this node's connection to the servers",
    },
  )
}

function noServer(): OvlError {
  return new OvlError("no_server", "no server of the cluster answers", {
    hint: "check that a server runs and that this node reaches its --bind port",
  })
}
