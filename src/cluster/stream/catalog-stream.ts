/**
 * The stream of catalog changes that every node subscribes to, made from the store's changes. It carries the
 * replicated resources and the liveness of nodes. Everything else below `ovl/` (the authority's key, tokens,
 * indexes) never leaves the servers.
 */
import type { Clock } from "../../base/clock.ts"
import type { OvlError } from "../../base/errors.ts"
import { Catalog, type Change, changeOf, type ChangeBatch } from "../../model/catalog.ts"
import type { LogHistory, LogPosition } from "../../model/log-position.ts"
import type { Entry, Store, Watch, WatchBatch } from "../../store/store.ts"
import type { CatalogSubscription } from "../cluster.ts"
import { ALIVE_PREFIX, idOf, NODE_ACCESS_PREFIX, OVL_PREFIX } from "../../model/keys.ts"
import { decode, entriesWithPrefix } from "../records.ts"
import { ClusterSize } from "./cluster-size.ts"
import { LocatedBatch, snapshotNetworks, snapshotOf } from "./interest-filter.ts"
import { withShortId } from "./short-ids.ts"
import { type PacedStream, type Receiver, StreamPacer } from "./stream-pacer.ts"
import { Subscriber, type SubscriberSource, type SubscribingNode, type SubscriptionScope } from "./subscriber.ts"
import { recordsPrefix, replicated } from "../../model/resources.ts"

/** Snapshots that are kept for further subscribers until the next change. Each may be large. */
const FOLLOW_SNAPSHOTS_MAX = 16
/** Latest changes that stay decoded for subscribers that reconnect. */
const DECODED_CHANGES_MAX = 4_096

/** In the order of a snapshot. Null: the liveness of nodes. */
const CATALOG_PREFIXES = [...replicated("all"), null, ...replicated("network")].map((plural) => ({
  plural,
  prefix: plural ? recordsPrefix(plural) : ALIVE_PREFIX,
}))

export interface CatalogStreamOptions {
  store: Store
  clock: Clock
  history?: LogHistory | undefined
  /** For tests. Default: BIG_CLUSTER_ABOVE_CLIENTS. */
  bigAboveClients?: number | undefined
}

/**
 * Serves any number of subscribers from one watch of the store. Each revision is decoded once for all of them, and the
 * catalog is kept in memory, so that a thousand reconnecting nodes do not read the store a thousand times.
 */
export class CatalogStream implements SubscriberSource {
  readonly store: Store
  readonly history: LogHistory | undefined
  /** As of the last revision that was delivered. */
  readonly size: ClusterSize
  readonly pacer: StreamPacer
  /** The subscribers that have caught up, and those of them that are not paced. */
  readonly #started = new Set<Subscriber>()
  readonly #local = new Set<Receiver>()
  /** Open while a subscriber has caught up. */
  #watch: Watch | null = null
  #isDelivering = false
  readonly #catalog = new Catalog()
  /** By revision, in the order of decoding. */
  readonly #decoded = new Map<number, LocatedBatch>()
  #decodedChanges = 0
  /** Snapshots at `#snapshotsAt`, by their networks. */
  readonly #snapshots = new Map<string, ChangeBatch>()
  #snapshotsAt = 0

  constructor({ store, clock, history, bigAboveClients }: CatalogStreamOptions) {
    this.store = store
    this.history = history
    this.size = new ClusterSize(bigAboveClients)
    this.pacer = new StreamPacer(clock)
  }

  /**
   * As `follow` of `Cluster`. The first batch is delivered before this returns, except where this server's store has
   * not reached `fromRevision` or `position`: then after it has caught up, or the subscription ends with `no_leader`.
   */
  subscribe(
    fromRevision: number,
    onBatch: (batch: ChangeBatch) => void,
    onEnd: (error: OvlError) => void,
    node: SubscribingNode | null = null,
    position?: LogPosition,
  ): CatalogSubscription {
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

  /** The first batch for a subscriber that is current up to `revision`, with the endpoints of its new networks. */
  resumption(revision: number, scope: SubscriptionScope | null): ChangeBatch {
    const catalog = this.currentCatalog()
    const head = Math.max(revision, Math.min(catalog.revision, this.store.lastChange(OVL_PREFIX)))
    const networks = scope && [...scope.interest.networks]
    const changes = catalog.changesOn(scope?.interest.fresh ?? [])
    return this.#withPosition({ revision, snapshot: false, changes, opening: { head, networks } })
  }

  /** While nothing changes, subscribers with the same interest receive the same object. */
  snapshot(scope: SubscriptionScope | null): ChangeBatch {
    const catalog = this.currentCatalog()
    if (this.#snapshotsAt !== catalog.revision) this.#snapshots.clear()
    this.#snapshotsAt = catalog.revision
    const networks = scope && snapshotNetworks(catalog, scope.interest, scope.nodeId)
    const key = networks?.join() ?? "all"
    const known = this.#snapshots.get(key)
    if (known) return known
    const batch = this.#withPosition(snapshotOf(catalog, networks))
    if (this.#snapshots.size < FOLLOW_SNAPSHOTS_MAX) this.#snapshots.set(key, batch)
    return batch
  }

  /** The changes of one revision of the store. */
  decode(raw: WatchBatch): LocatedBatch {
    const known = this.#decoded.get(raw.revision)
    if (known) return known
    const changes = raw.events.map(({ key, entry }) => changeAt(key, entry)).filter((change) => change !== null)
    const isNext = raw.revision > this.#catalog.revision
    const batch = { revision: raw.revision, snapshot: false, changes: isNext ? this.#withShortIds(changes) : changes }
    const newAccess = raw.events.flatMap(({ key, entry }) =>
      entry && key.startsWith(NODE_ACCESS_PREFIX) ? [idOf(key, NODE_ACCESS_PREFIX)] : [],
    )
    const located = new LocatedBatch(this.#withPosition(batch), this.#catalog, newAccess)
    if (isNext) this.#apply(located.batch)
    this.#keepDecoded(located)
    this.#snapshots.clear()
    return located
  }

  /** Only in a revision that changes no node, where it is plain which nodes a short id is unique among. */
  #withShortIds(changes: Change[]): Change[] {
    if (!this.size.isBig || changes.some(({ type }) => type === "node")) return changes
    return changes.map((change) => {
      const shortId = change.type === "alive" && this.size.shortId(change.id)
      return shortId ? withShortId(change, shortId) : change
    })
  }

  #apply(batch: ChangeBatch): void {
    this.#catalog.apply(batch)
    this.size.apply(batch)
  }

  #withPosition(batch: ChangeBatch): ChangeBatch {
    return this.history ? { ...batch, position: this.history.position() } : batch
  }

  /** A revision without catalog changes counts as one. */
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
   * Each decoded revision is applied to the catalog. Without subscribers it falls behind and has to be read again. A
   * subscriber that asks while it receives a revision gets that revision: the store may have applied several together.
   */
  currentCatalog(): Catalog {
    if (this.#isDelivering) return this.#catalog
    if (this.#catalog.revision === 0 || this.#catalog.revision < this.store.lastChange(OVL_PREFIX))
      this.#apply(readCatalog(this.store))
    return this.#catalog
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

  /** The subscriber has every revision of the store. */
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

/** The whole catalog, nodes before their endpoints. One turn of the event loop reads one revision. */
function readCatalog(store: Store): ChangeBatch {
  const { revision } = store
  const changes: Change[] = []
  for (const { prefix } of CATALOG_PREFIXES) {
    for (const entry of entriesWithPrefix(store, prefix)) {
      const change = changeAt(entry.key, entry)
      if (change) changes.push(change)
    }
  }
  return { revision, snapshot: true, changes }
}

/** The catalog change that corresponds to a change of a store key; null if there is none. */
function changeAt(key: string, entry: Entry | null): Change | null {
  const source = CATALOG_PREFIXES.find(({ prefix }) => key.startsWith(prefix))
  if (source === undefined) return null
  const id = idOf(key, source.prefix)
  return source.plural
    ? changeOf(source.plural, id, entry && decode(entry))
    : { type: "alive", id, value: entry && true }
}
