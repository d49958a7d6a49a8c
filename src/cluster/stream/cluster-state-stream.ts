/**
 * The stream of changes to the cluster state, to which every node subscribes. It is made from the store's changes, and
 * carries the replicated resources and the liveness of nodes. Everything else below `ovl/` (the authority's key,
 * tokens, indexes) never leaves the servers.
 */
import type { Clock } from "../../base/clock.ts"
import type { OvlError } from "../../base/errors.ts"
import { ClusterState, type Change, changeOf, type ChangeBatch } from "../../model/cluster-state.ts"
import type { LogHistory, LogPosition } from "../../model/store/log-position.ts"
import type { Entry, Store, Watch, WatchBatch } from "../../store/store.ts"
import type { ClusterStateSubscription } from "../cluster.ts"
import { ALIVE_PREFIX, idOf, NODE_ACCESS_PREFIX, OVL_PREFIX } from "../../model/store/keys.ts"
import { decode, entriesWithPrefix } from "../records.ts"
import { ClusterSize } from "./cluster-size.ts"
import { LocatedBatch, snapshotNetworks, snapshotOf } from "./interest-filter.ts"
import { withShortId } from "./short-ids.ts"
import { type PacedStream, type Receiver, StreamPacer } from "./stream-pacer.ts"
import { Subscriber, type SubscriberSource, type SubscribingNode, type SubscriptionScope } from "./subscriber.ts"
import { recordsPrefix, replicated } from "../../model/resources.ts"

/** The limit on snapshots that are cached for further subscribers until the next change. Each snapshot may be large. */
const FOLLOW_SNAPSHOTS_MAX = 16
/** How many of the latest changes stay decoded for subscribers that reconnect. */
const DECODED_CHANGES_MAX = 4_096

/**
 * The key prefixes of the cluster state, in the order of a snapshot. The entry with a null `plural` is the liveness of
 * nodes.
 */
const CLUSTER_STATE_PREFIXES = [...replicated("all"), null, ...replicated("network")].map((plural) => ({
  plural,
  prefix: plural ? recordsPrefix(plural) : ALIVE_PREFIX,
}))

export interface ClusterStateStreamOptions {
  store: Store
  clock: Clock
  history?: LogHistory | undefined
  /**
   * The number of clients above which the cluster counts as big. Only tests set it. Default: BIG_CLUSTER_ABOVE_CLIENTS.
   */
  bigAboveClients?: number | undefined
}

/**
 * Serves any number of subscribers from one watch of the store. Each revision is decoded once for all of them, and the
 * cluster state is kept in memory, so that a thousand reconnecting nodes do not read the store a thousand times.
 */
export class ClusterStateStream implements SubscriberSource {
  readonly store: Store
  readonly history: LogHistory | undefined
  /** Tracks whether the cluster is big, as of the last revision that was delivered. */
  readonly size: ClusterSize
  readonly pacer: StreamPacer
  /**
   * `#started` holds the subscribers that have caught up. `#local` holds the started subscribers that are not paced.
   */
  readonly #started = new Set<Subscriber>()
  readonly #local = new Set<Receiver>()
  /** The watch of the store. It is open as long as at least one subscriber has caught up. */
  #watch: Watch | null = null
  #isDelivering = false
  readonly #clusterState = new ClusterState()
  /** The cache of decoded batches, by revision, in the order of decoding. */
  readonly #decoded = new Map<number, LocatedBatch>()
  #decodedChanges = 0
  /** The cached snapshots at the revision `#snapshotsAt`, keyed by the list of networks that each covers. */
  readonly #snapshots = new Map<string, ChangeBatch>()
  #snapshotsAt = 0

  constructor({ store, clock, history, bigAboveClients }: ClusterStateStreamOptions) {
    this.store = store
    this.history = history
    this.size = new ClusterSize(bigAboveClients)
    this.pacer = new StreamPacer(clock)
  }

  /**
   * Implements `Cluster.follow`. The first batch is delivered before this returns, unless this server's store has not
   * reached `fromRevision` or `position`. In that case the batch follows when the store has caught up, or the
   * subscription ends with `no_leader`.
   */
  subscribe(
    fromRevision: number,
    onBatch: (batch: ChangeBatch) => void,
    onEnd: (error: OvlError) => void,
    node: SubscribingNode | null = null,
    position?: LogPosition,
  ): ClusterStateSubscription {
    const stream = node?.isRemote ? this.pacer.open(node.nodeId, onBatch) : this.#unpaced(onBatch)
    const output: PacedStream = {
      push: stream.push,
      start: (receiver) => {
        this.#add(subscriber)
        stream.start(receiver)
      },
      stop: () => {
        this.#remove(subscriber)
        stream.stop()
      },
      close: () => {
        this.#remove(subscriber)
        stream.close()
      },
    }
    const subscriber = new Subscriber(this, { fromRevision, position, output, onEnd, node })
    subscriber.start()
    return subscriber
  }

  /**
   * Returns the first batch for a subscriber that has the cluster state up to `revision`. The batch has the endpoints
   * of the networks that are new to the subscriber.
   */
  resumption(revision: number, scope: SubscriptionScope | null): ChangeBatch {
    const clusterState = this.currentClusterState()
    const head = Math.max(revision, Math.min(clusterState.revision, this.store.lastChange(OVL_PREFIX)))
    const networks = scope && [...scope.interest.networks]
    const changes = clusterState.changesOn(scope?.interest.fresh ?? [])
    return this.#withPosition({ revision, snapshot: false, changes, opening: { head, networks } })
  }

  /**
   * Returns a snapshot of the cluster state. While nothing changes, subscribers with the same interest get the same
   * object.
   */
  snapshot(scope: SubscriptionScope | null): ChangeBatch {
    const clusterState = this.currentClusterState()
    if (this.#snapshotsAt !== clusterState.revision) this.#snapshots.clear()
    this.#snapshotsAt = clusterState.revision
    const networks = scope && snapshotNetworks(clusterState, scope.interest, scope.nodeId)
    const key = networks?.join() ?? "all"
    const known = this.#snapshots.get(key)
    if (known) return known
    const batch = this.#withPosition(snapshotOf(clusterState, networks))
    if (this.#snapshots.size < FOLLOW_SNAPSHOTS_MAX) this.#snapshots.set(key, batch)
    return batch
  }

  /** Decodes one revision of the store, and applies it to the cluster state in memory if it is new. */
  decode(raw: WatchBatch): LocatedBatch {
    const known = this.#decoded.get(raw.revision)
    if (known) return known
    const changes = raw.events.map(({ key, entry }) => changeAt(key, entry)).filter((change) => change !== null)
    const isNext = raw.revision > this.#clusterState.revision
    const batch = { revision: raw.revision, snapshot: false, changes: isNext ? this.#withShortIds(changes) : changes }
    const newAccess = raw.events.flatMap(({ key, entry }) =>
      entry && key.startsWith(NODE_ACCESS_PREFIX) ? [idOf(key, NODE_ACCESS_PREFIX)] : [],
    )
    const located = new LocatedBatch(this.#withPosition(batch), this.#clusterState, newAccess)
    if (isNext) this.#apply(located.batch)
    this.#keepDecoded(located)
    this.#snapshots.clear()
    return located
  }

  /**
   * Adds short node ids to the liveness changes of a big cluster. A revision that changes a node record gets no short
   * ids, because it would be unclear among which nodes they are unique.
   */
  #withShortIds(changes: Change[]): Change[] {
    if (!this.size.isBig || changes.some(({ type }) => type === "node")) return changes
    return changes.map((change) => {
      const shortId = change.type === "alive" && this.size.shortId(change.id)
      return shortId ? withShortId(change, shortId) : change
    })
  }

  #apply(batch: ChangeBatch): void {
    this.#clusterState.apply(batch)
    this.size.apply(batch)
  }

  #withPosition(batch: ChangeBatch): ChangeBatch {
    const position = this.history?.position()
    return position ? { ...batch, position } : batch
  }

  /**
   * Caches a decoded batch, and evicts the oldest batches beyond DECODED_CHANGES_MAX. An empty batch counts as one
   * change.
   */
  #keepDecoded(located: LocatedBatch): void {
    for (const [revision, { batch }] of this.#decoded) {
      if (this.#decodedChanges < DECODED_CHANGES_MAX) break
      this.#decoded.delete(revision)
      this.#decodedChanges -= batch.changes.length || 1
    }
    this.#decoded.set(located.batch.revision, located)
    this.#decodedChanges += located.batch.changes.length || 1
  }

  /**
   * Returns the current cluster state. Each decoded revision is applied to it; without subscribers it falls behind, and
   * is read from the store again. A subscriber that calls this while it receives a revision gets the state at that
   * revision, although the store may have applied several revisions together.
   */
  currentClusterState(): ClusterState {
    if (this.#isDelivering) return this.#clusterState
    if (this.#clusterState.revision === 0 || this.#clusterState.revision < this.store.lastChange(OVL_PREFIX))
      this.#apply(readClusterState(this.store))
    return this.#clusterState
  }

  #unpaced(onBatch: (batch: ChangeBatch) => void): PacedStream {
    let started: Receiver | null = null
    const start = (receiver: Receiver) => {
      started = receiver
      this.#local.add(receiver)
    }
    const stop = () => void (started && this.#local.delete(started))
    return { push: onBatch, start, stop, close: stop }
  }

  /** Adds a subscriber that has received every revision of the store, and opens the shared watch if necessary. */
  #add(subscriber: Subscriber): void {
    this.#started.add(subscriber)
    this.#watch ??= this.store.watch(
      OVL_PREFIX,
      this.store.revision,
      (raw) => this.#deliver(raw),
      (error) => {
        this.#watch = null
        for (const each of [...this.#started]) each.watchEnded(error)
      },
    )
  }

  #remove(subscriber: Subscriber): void {
    if (!this.#started.delete(subscriber) || this.#started.size > 0) return
    this.#watch?.close()
    this.#watch = null
  }

  #deliver(raw: WatchBatch): void {
    const located = this.decode(raw)
    this.#isDelivering = true
    try {
      for (const receiver of [...this.#local]) receiver.receive(located)
      this.pacer.publish(located)
    } finally {
      this.#isDelivering = false
    }
  }
}

/**
 * Reads the whole cluster state from the store, nodes before their endpoints. The read is synchronous, so it sees a
 * single revision.
 */
function readClusterState(store: Store): ChangeBatch {
  const { revision } = store
  const changes: Change[] = []
  for (const { prefix } of CLUSTER_STATE_PREFIXES) {
    for (const entry of entriesWithPrefix(store, prefix)) {
      const change = changeAt(entry.key, entry)
      if (change) changes.push(change)
    }
  }
  return { revision, snapshot: true, changes }
}

/** Converts a change of a store key into a change of the cluster state. Returns null if the key is not replicated. */
export function changeAt(key: string, entry: Pick<Entry, "value"> | null): Change | null {
  const source = CLUSTER_STATE_PREFIXES.find(({ prefix }) => key.startsWith(prefix))
  if (source === undefined) return null
  const id = idOf(key, source.prefix)
  return source.plural
    ? changeOf(source.plural, id, entry && decode(entry))
    : { type: "alive", id, value: entry && true }
}
