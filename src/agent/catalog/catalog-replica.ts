/**
 * This node's copy of the catalog. It applies the cluster's change stream, each revision once and in order, and
 * continues from the last revision after a disconnect.
 *
 * A server follows everything. A client follows the endpoints only of networks that it takes part in: the first attach
 * adds a network, and NETWORK_LINGER_MS after the last detach it is dropped.
 */
import { Timer } from "../../base/clock.ts"
import { OvlError } from "../../base/errors.ts"
import { INTEREST_MAX_NETWORKS, SERVER_CALL_BUDGET_MS } from "../../base/limits.ts"
import { Catalog, type Change, type ChangeBatch } from "../../model/catalog.ts"
import type { LogPosition } from "../../model/log-position.ts"
import { snapshotOf } from "../../cluster/stream/interest-filter.ts"
import { withWholeIds } from "../../cluster/stream/short-ids.ts"
import type { CatalogSubscription, Interest } from "../../cluster/cluster.ts"
import type { AgentContext, BatchSource } from "../components.ts"
import { CatalogWaiters } from "./catalog-waiters.ts"
import type { KeptRecords } from "./kept-records.ts"
import type { LostRecords } from "./lost-records.ts"
import { readCatalog } from "./read-catalog.ts"

/** How long a caller waits to read its own write. */
const REPLICA_WAIT_MS = 3_000
/** A client keeps following a network for this time after its last endpoint there is gone. */
export const NETWORK_LINGER_MS = 5_000
/** Delay before the stream is opened again; doubled after each failure. */
const REPLICA_RETRY_MIN_MS = 50
const REPLICA_RETRY_MAX_MS = 2_000
const REPLICA_RETRY_SPREAD_MS_PER_NODE = 0.5

/** The catalog at one revision. */
export interface CatalogSnapshot {
  revision: number
  /** The cluster's recovery epoch; revisions of different epochs cannot be compared. */
  epoch: number
  /** Only with etcd. */
  position?: LogPosition
  /** Networks whose endpoints are all included; null: every network. */
  networks: string[] | null
  changes: Change[]
}

export interface CatalogReplicaOptions extends Pick<AgentContext, "cluster" | "clock" | "log"> {
  /** Called synchronously after each batch was applied and before any waiter is resolved. */
  onBatch: (batch: ChangeBatch, source: BatchSource) => void
  /** What `onBatch` has left to finish in the background; null if nothing. */
  pendingWork?: () => Promise<unknown> | null
  /** A client's own id. Undefined on a server, which follows everything. */
  nodeId?: string
  /** True for endpoints that this node has withdrawn and the cluster has not removed yet. */
  isWithdrawn?: (id: string) => boolean
  /** The cluster's recovery epoch, as last received. */
  epoch?: () => number
  /** Keeps what the cluster lost in a recovery or restore. */
  lostRecords?: Pick<LostRecords, "begin">
  kept?: Pick<KeptRecords, "complete" | "endpoints">
  /** Further networks that a client follows. */
  alsoNeeded?: () => readonly string[]
}

/** A stream continues after the catalog's revision where it can, or begins with a snapshot in any case. */
type Start = "revision" | "snapshot"

export class CatalogReplica {
  readonly catalog = new Catalog()
  /** True while the stream is connected. */
  following = false
  /** Resolves when the catalog has caught up with the cluster for the first time. */
  readonly synced: Promise<void>
  /** Resolves with `synced`, or when no server answers and the catalog from the disk has to do. */
  readonly usable: Promise<void>
  readonly #options: CatalogReplicaOptions
  readonly #synced = Promise.withResolvers<void>()
  readonly #givenUp = Promise.withResolvers<void>()
  #follower: CatalogSubscription | null = null
  readonly #retryTimer: Timer
  readonly #narrowing: Timer
  #failures = 0
  #closed = false
  #lastError: OvlError | null = null
  /** Networks whose endpoints are all in the catalog; null: every network. */
  #covered: Set<string> | null
  /** Number of attaches in progress by network. */
  readonly #holds = new Map<string, number>()
  /** Networks that the current stream was opened for; null: every network. */
  #requested: Set<string> | null = null
  #head = 0
  /** Recovery epoch of the catalog, and the one that the stream was opened with. */
  #epoch: number | null = null
  #requestedEpoch = 0
  /** Of the last batch, with etcd. A server that lacks it uses the catalog's revisions for other changes. */
  #position: LogPosition | undefined
  readonly #waiters: CatalogWaiters

  constructor(options: CatalogReplicaOptions) {
    this.#options = options
    this.#retryTimer = new Timer(options.clock, () => this.#restartStream())
    this.#narrowing = new Timer(options.clock, () => this.#narrow())
    this.#waiters = new CatalogWaiters(options.clock)
    this.#covered = options.nodeId === undefined ? null : new Set()
    this.synced = this.#synced.promise
    this.usable = Promise.race([this.synced, this.#givenUp.promise])
  }

  start(): void {
    this.#follow()
  }

  /** Call when a server has answered: a stream that waits for its next attempt is opened at once. */
  reconnect(): void {
    if (this.#follower === null && this.#retryTimer.isPending) this.#restartStream()
  }

  close(): void {
    this.#closed = true
    this.#follower?.close()
    this.#retryTimer.close()
    this.#narrowing.close()
    const error = new OvlError("daemon_stopping", "cannot wait: the daemon is stopping")
    this.#waiters.rejectAll(error)
  }

  /** Loads the cached catalog, before the first connection to a server. */
  restore(known: CatalogSnapshot): void {
    const { revision, networks, epoch } = known
    const batch = this.#withLocalChanges({ revision, snapshot: true, changes: known.changes })
    this.catalog.apply(batch)
    this.#covered = this.#options.nodeId === undefined || networks === null ? null : new Set(networks)
    this.#epoch = epoch
    this.#position = known.position
    this.#options.onBatch(batch, "disk")
  }

  /** The catalog for the cache on disk; null while it is empty. */
  snapshot(): CatalogSnapshot | null {
    if (this.#epoch === null || this.catalog.revision === 0) return null
    const networks = this.#covered && [...this.#covered]
    const { revision, changes } = snapshotOf(this.catalog, null)
    return { revision, epoch: this.#epoch, position: this.#position, networks, changes }
  }

  /** True if all endpoints of the network are in the catalog. */
  covers(networkId: string): boolean {
    return this.#covered === null || this.#covered.has(networkId)
  }

  /**
   * Resolves when the catalog has reached `revision`, and the kernel has followed. Errors: `replica_behind` (unavailable)
   * after REPLICA_WAIT_MS.
   */
  async waitForRevision(revision: number): Promise<void> {
    // Without a stream, the server that named the revision may have lost the catalog's position.
    const isDone = () => this.catalog.revision >= revision && (this.following || !this.#position)
    if (!isDone()) this.reconnect()
    await this.#waiters.wait({ isDone, failuresAllowed: Number.POSITIVE_INFINITY }, REPLICA_WAIT_MS, () =>
      replicaBehind(revision, this.catalog.revision),
    )
    await this.#options.pendingWork?.()
  }

  /**
   * Resolves when all endpoints of these networks are in the catalog. They stay there until the returned function is
   * called. Rejects, after SERVER_CALL_BUDGET_MS at the latest, with the stream's error or `no_server` (unavailable).
   */
  async holdNetworks(networkIds: readonly string[]): Promise<() => void> {
    if (this.#options.nodeId === undefined) return () => {}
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
   * A catalog with all endpoints of these networks (null: of all networks): this one if it is complete, else a server
   * is asked. Errors: `no_server`, and those of the stream.
   */
  async completeCatalog(networkIds: readonly string[] | null): Promise<Catalog> {
    if ([...(networkIds ?? this.catalog.networks.keys())].every((id) => this.covers(id))) return this.catalog
    const late = () => this.#lastError ?? noServer()
    return readCatalog({ ...this.#options, networkIds, late, adjust: (batch) => this.#withoutWithdrawn(batch) })
  }

  /** Removes withdrawn endpoints before the cluster does. */
  removeEndpoints(ids: readonly string[]): void {
    const known = ids.filter((id) => this.catalog.endpoints.has(id))
    this.amend(known.map((id) => ({ type: "endpoint", id, value: null })))
    this.#scheduleNarrowing()
  }

  /** Applies changes without a revision of their own. */
  amend(changes: Change[]): void {
    if (changes.length === 0) return
    this.catalog.applyUnversioned(changes)
    this.#options.onBatch({ revision: this.catalog.revision, snapshot: false, changes }, "here")
  }

  #follow(from: Start = "revision"): void {
    const interest = this.#interest()
    this.#requested = interest ? new Set(interest.networks) : null
    this.#requestedEpoch = this.#options.epoch?.() ?? 0
    const sameEpoch = this.#epoch === null || this.#epoch === this.#requestedEpoch
    const complete = interest !== undefined || this.#covered === null
    this.#follower = this.#options.cluster.follow(
      sameEpoch && complete && from === "revision" ? this.catalog.revision : 0,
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

  /** Undefined: everything. */
  #interest(): Interest | undefined {
    if (this.#options.nodeId === undefined) return undefined
    const needed = new Set([...(this.#covered ?? []), ...this.#neededNetworks()])
    if (needed.size > INTEREST_MAX_NETWORKS) return undefined
    return { networks: [...needed], fresh: [...needed].filter((id) => !this.covers(id)) }
  }

  /** Networks that this node has endpoints or reservations on, or is attaching to. */
  #neededNetworks(): Set<string> {
    return new Set([...this.#ownNetworks(), ...this.#holds.keys(), ...(this.#options.alsoNeeded?.() ?? [])])
  }

  /** Every node takes part in the networks of published services. */
  #ownNetworks(): string[] {
    return [
      ...this.catalog.indexOfNode(this.#options.nodeId ?? "").byNetwork.keys(),
      ...this.catalog.publishedNetworks(),
    ]
  }

  #receive(sent: ChangeBatch): void {
    if (this.#closed) return
    const received = withWholeIds(sent, this.catalog.nodes)
    if (received === null) return this.#restartStream("snapshot")
    this.following = true
    this.#failures = 0
    this.#lastError = null
    const epochBefore = this.#epoch
    if (received.opening && !this.#isSameEpoch(received)) return this.#restartStream()
    if (received.snapshot && epochBefore !== null && epochBefore >= 0 && epochBefore !== this.#epoch)
      this.#options.lostRecords?.begin(this.catalog, received)
    else if (received.opening?.isRewound) this.#options.lostRecords?.begin(this.catalog, received, "rewind")
    if (received.opening || received.position) this.#position = received.position
    const batch = this.#withLocalChanges(this.#withMissedRemovals(received))
    const { opening } = batch
    if (opening) {
      this.#head = opening.head
      this.#covered = opening.networks === null ? null : new Set(opening.networks)
    }
    // Endpoints of newly followed networks belong to the revision that is already known.
    if (opening && !batch.snapshot) this.catalog.applyUnversioned(batch.changes)
    this.catalog.apply(batch)
    this.#options.onBatch(batch, "cluster")
    const misses = this.#hasUnfollowedNetwork()
    if (!misses && this.catalog.revision >= this.#head) this.#synced.resolve()
    this.#waiters.check()
    // The end of a reservation is a revision without changes.
    if (
      opening ||
      batch.changes.length === 0 ||
      batch.changes.some(({ type, value }) => type === "service" || (type === "endpoint" && !value))
    )
      this.#scheduleNarrowing()
    if (misses) this.#retryTimer.setUnlessPending(0)
  }

  /**
   * The first batch of a stream lists the endpoints of newly followed networks, and the server skips their changes up to
   * then. So an endpoint of such a network that the catalog has and the list lacks, one of this node's, was removed.
   */
  #withMissedRemovals(batch: ChangeBatch): ChangeBatch {
    if (batch.snapshot || !batch.opening?.networks) return batch
    const listed = new Set(batch.changes.map(({ id }) => id))
    const known = this.catalog.changesOn(batch.opening.networks.filter((id) => !this.covers(id)))
    const removals = known.filter(({ id }) => !listed.has(id) && !this.#options.kept?.endpoints.has(id)).map(removalOf)
    return { ...batch, changes: [...removals, ...batch.changes] }
  }

  /**
   * True if this node has an endpoint on a network that the stream does not include. This happens when an endpoint was
   * created just before a restart and the cached catalog is older. Until the network is followed, its missing endpoints
   * mean nothing.
   */
  #hasUnfollowedNetwork(): boolean {
    if (this.#covered === null || this.#requested === null) return false
    const { catalog } = this
    return this.#ownNetworks().some((id) => catalog.networks.has(id) && !this.covers(id) && !this.#requested!.has(id))
  }

  /** False if the cluster's recovery epoch has changed since the stream was opened: the known revision is then void. */
  #isSameEpoch(opening: ChangeBatch): boolean {
    const epoch = this.#options.epoch?.() ?? 0
    if (epoch !== this.#requestedEpoch && !opening.snapshot) return false
    this.#epoch = epoch
    return true
  }

  #retry(error: OvlError): void {
    if (this.#closed) return
    if (this.following) this.#options.log.warn("change stream disconnected", { why: error.message })
    this.following = false
    this.#lastError = error
    this.#follower = null
    this.#retryTimer.set(retryDelayMs(this.#failures++, this.catalog.nodes.size, this.#options.nodeId))
    this.#waiters.streamFailed(error)
    if (this.catalog.revision > 0) this.#givenUp.resolve()
  }

  #withLocalChanges(received: ChangeBatch): ChangeBatch {
    const batch = this.#withoutWithdrawn(received)
    return this.#options.kept?.complete(batch) ?? batch
  }

  #withoutWithdrawn(batch: ChangeBatch): ChangeBatch {
    const isWithdrawn = this.#options.isWithdrawn ?? (() => false)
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
    if (this.#options.nodeId === undefined) return []
    const needed = this.#neededNetworks()
    if (this.#covered === null && needed.size > INTEREST_MAX_NETWORKS) return []
    return [...(this.#covered ?? this.catalog.networks.keys())].filter((id) => !needed.has(id))
  }

  /** Drops the networks that this node no longer takes part in. */
  #narrow(): void {
    const unwanted = this.#unneededNetworks()
    if (unwanted.length === 0) return
    this.#covered = new Set([...this.#neededNetworks()].filter((id) => this.covers(id)))
    this.amend(this.catalog.changesOn(unwanted).map(removalOf))
    if (this.#follower) this.#restartStream()
  }
}

/**
 * `failures`: earlier ones since the stream last worked. The clients of a lost server spread their attempts by their ids,
 * because the other servers accept only a few handshakes at a time.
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
  return new OvlError("replica_behind", `cannot read revision ${revision}: this node is at revision ${present}`, {
    hint: "the change was made; `ovl status` shows this node's connection to the servers",
  })
}

function noServer(): OvlError {
  return new OvlError("no_server", "no server of the cluster answers", {
    hint: "check that a server runs and that this node reaches its --bind port",
  })
}
