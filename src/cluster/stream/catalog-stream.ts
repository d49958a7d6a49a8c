/**
 * The stream of catalog changes that every node subscribes to, made from the store's changes. It carries the
 * replicated resources and the liveness of nodes. Everything else below `ovl/` (the authority's key, tokens,
 * indexes) never leaves the servers.
 */
import { asOvlError, type OvlError } from "../../base/errors.ts"
import { Catalog, type Change, changeOf, type ChangeBatch } from "../../model/catalog.ts"
import type { LogHistory, LogPosition } from "../../model/log-position.ts"
import type { Entry, Store, Watch, WatchBatch } from "../../store/store.ts"
import type { CatalogSubscription, Interest } from "../cluster.ts"
import { ALIVE_PREFIX, idOf, nodeAccessKey, OVL_PREFIX } from "../../model/keys.ts"
import { tenantsOfNode } from "../nodes/node-records.ts"
import { decode, entriesWithPrefix } from "../records.ts"
import { InterestFilter, LocatedBatch, snapshotNetworks, snapshotOf } from "./interest-filter.ts"
import { TenantFilter } from "./tenant-filter.ts"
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

/** Limits what a subscriber receives. `nodeId` is the subscriber, whose own endpoints are always included. */
export interface SubscriptionScope {
  interest: Interest
  nodeId: string
}

/** The node that subscribes. Without `interest` it receives the endpoints of all networks that it may see. */
export interface SubscribingNode {
  nodeId: string
  interest?: Interest
}

interface SubscriberOptions {
  fromRevision: number
  position: LogPosition | undefined
  onBatch: (batch: ChangeBatch) => void
  onEnd: (error: OvlError) => void
  /** Null: a part of this server, which receives everything. */
  node: SubscribingNode | null
}

/**
 * Serves any number of subscribers. Each revision is decoded once for all of them, and the catalog is kept in memory,
 * so that a thousand reconnecting nodes do not read the store a thousand times.
 */
export class CatalogStream {
  readonly store: Store
  readonly history: LogHistory | undefined
  readonly #catalog = new Catalog()
  /** By revision, in the order of decoding. */
  readonly #decoded = new Map<number, LocatedBatch>()
  #decodedChanges = 0
  /** Snapshots at `#snapshotsAt`, by their networks. */
  readonly #snapshots = new Map<string, ChangeBatch>()
  #snapshotsAt = 0

  constructor(store: Store, history?: LogHistory) {
    this.store = store
    this.history = history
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
    const subscriber = new Subscriber(this, { fromRevision, position, onBatch, onEnd, node })
    subscriber.start()
    return subscriber
  }

  /** The first batch for a subscriber that is current up to `revision`, with the endpoints of its new networks. */
  resumption(revision: number, scope: SubscriptionScope | null): ChangeBatch {
    const head = Math.max(revision, this.store.lastChange(OVL_PREFIX))
    const networks = scope && [...scope.interest.networks]
    const changes = scope ? this.currentCatalog().changesOn(scope.interest.fresh) : []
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
    const batch = this.#withPosition({ revision: raw.revision, snapshot: false, changes })
    const located = new LocatedBatch(batch, this.#catalog)
    this.#catalog.apply(located.batch)
    this.#keepDecoded(located)
    this.#snapshots.clear()
    return located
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

  /** Each decoded revision is applied to the catalog. Without subscribers it falls behind and has to be read again. */
  currentCatalog(): Catalog {
    if (this.#catalog.revision === 0 || this.#catalog.revision < this.store.lastChange(OVL_PREFIX))
      this.#catalog.apply(readCatalog(this.store))
    return this.#catalog
  }
}

class Subscriber implements CatalogSubscription {
  readonly #stream: CatalogStream
  readonly #options: SubscriberOptions
  readonly #scope: SubscriptionScope | null
  readonly #accessKey: string
  #filter: InterestFilter | null = null
  #tenantFilter: TenantFilter | null = null
  #watch: Watch | null = null
  #lastRevision = 0
  #closed = false

  constructor(stream: CatalogStream, options: SubscriberOptions) {
    this.#stream = stream
    this.#options = options
    const { nodeId = "", interest } = options.node ?? {}
    this.#scope = interest ? { interest, nodeId } : null
    this.#accessKey = nodeAccessKey(nodeId)
  }

  start(): void {
    const { store } = this.#stream
    const { fromRevision, onEnd } = this.#options
    if (fromRevision <= store.revision && !this.#lacksPosition()) return this.#sendFirst()
    // The subscriber is ahead of this server. It goes back only where the whole cluster did, after a recovery.
    store.barrier().then(
      () => this.#sendFirst(),
      (error) => this.#closed || onEnd(asOvlError(error)),
    )
  }

  close(): void {
    this.#closed = true
    this.#watch?.close()
  }

  #sendFirst(): void {
    if (this.#closed) return
    const [{ fromRevision }, { store }] = [this.#options, this.#stream]
    if (this.#lacksPosition()) return this.#beginWithSnapshot(true)
    const isKnown = fromRevision > 0 && fromRevision <= store.revision
    const hasSameAccess = (store.get(this.#accessKey)?.modRevision ?? 0) <= fromRevision
    // The history does not say to which tenant a removed record belonged.
    if (isKnown && hasSameAccess && !this.#tenants()) this.#begin(this.#stream.resumption(fromRevision, this.#scope))
    else this.#beginWithSnapshot()
  }

  #lacksPosition(): boolean {
    const { position } = this.#options
    return position !== undefined && this.#stream.history?.includes(position) === false
  }

  /** Undefined for a subscriber of all tenants. */
  #tenants(): readonly string[] | undefined {
    const { node } = this.#options
    return node ? tenantsOfNode(this.#stream.store, node.nodeId) : undefined
  }

  #beginWithSnapshot(isRewound = false): void {
    this.#watch?.close()
    const tenants = this.#tenants()
    this.#tenantFilter = tenants ? new TenantFilter(tenants) : null
    const snapshot = this.#stream.snapshot(this.#scope)
    this.#begin(isRewound ? { ...snapshot, opening: { ...snapshot.opening!, isRewound } } : snapshot)
  }

  /** Sends the first batch, then the changes after it. */
  #begin(first: ChangeBatch): void {
    const scope = this.#scope
    const head = first.opening?.head ?? first.revision
    if (scope) {
      const networks = first.opening?.networks ?? scope.interest.networks
      this.#filter = new InterestFilter({ ...scope.interest, networks }, scope.nodeId, head)
    }
    this.#send(first)
    if (this.#closed) return
    this.#watch = this.#stream.store.watch(
      OVL_PREFIX,
      this.#watchFrom(first.revision),
      (raw) => this.#onChange(raw),
      (error) => this.#onWatchEnd(error),
    )
    if (this.#closed) return this.#watch.close()
    // Missed changes arrive in the microtask before this one. The head revision may have no catalog change.
    queueMicrotask(() => {
      const isBehind = this.#lastRevision >= first.revision && this.#lastRevision < head
      if (!this.#closed && isBehind) this.#send({ revision: head, snapshot: false, changes: [] })
    })
  }

  #send(batch: ChangeBatch): void {
    this.#lastRevision = batch.revision
    this.#options.onBatch(this.#tenantFilter?.apply(batch) ?? batch)
  }

  #onChange(raw: WatchBatch): void {
    if (this.#closed) return
    const located = this.#stream.decode(raw)
    if (raw.events.some(({ key, entry }) => entry && key === this.#accessKey)) return this.#beginWithSnapshot()
    this.#send(this.#filter ? located.filteredFor(this.#filter) : located.batch)
  }

  #onWatchEnd(error: OvlError): void {
    if (this.#closed) return
    if (error.code === "compacted") this.#beginWithSnapshot()
    else this.#options.onEnd(error)
  }

  /** The store's history may not reach back to `revision` even though the catalog has not changed since. */
  #watchFrom(revision: number): number {
    const { store } = this.#stream
    return revision >= store.lastChange(OVL_PREFIX) ? store.revision : revision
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
