/**
 * One subscriber of the cluster state. It gets a first batch, the changes that it has missed, and then its part of each
 * later revision.
 */
import { asOvlError, type OvlError } from "../../base/errors.ts"
import type { ChangeBatch } from "../../model/cluster-state.ts"
import { nodeAccessKey, OVL_PREFIX } from "../../model/store/keys.ts"
import { isNonce, type LogHistory, type LogPosition } from "../../model/store/log-position.ts"
import type { Store, Watch, WatchBatch } from "../../store/store.ts"
import type { ClusterStateSubscription, Interest } from "../cluster.ts"
import { tenantsOfNode } from "../nodes/node-records.ts"
import { InterestFilter, type LocatedBatch } from "./interest-filter.ts"
import type { PacedStream, Receiver } from "./stream-pacer.ts"
import { TenantFilter } from "./tenant-filter.ts"

/** Limits what a subscriber receives. `nodeId` is the subscriber, whose own endpoints are always included. */
export interface SubscriptionScope {
  interest: Interest
  nodeId: string
}

/** The node that subscribes. Without `interest` it receives the endpoints of all networks that it may see. */
export interface SubscribingNode {
  nodeId: string
  interest?: Interest
  /** True if the subscriber is another node than this server. Only such a subscriber's stream is paced. */
  isRemote?: boolean
}

/** The source of snapshots and decoded revisions that all subscribers of a server share. */
export interface SubscriberSource {
  readonly store: Store
  readonly history: LogHistory | undefined
  resumption(revision: number, scope: SubscriptionScope | null): ChangeBatch
  snapshot(scope: SubscriptionScope | null): ChangeBatch
  decode(raw: WatchBatch): LocatedBatch
}

interface SubscriberOptions {
  fromRevision: number
  position: LogPosition | undefined
  output: PacedStream
  onEnd: (error: OvlError) => void
  /** The subscribing node. It is null for a component of this server, which receives everything. */
  node: SubscribingNode | null
}

export class Subscriber implements ClusterStateSubscription, Receiver {
  readonly nodeId: string
  networks: readonly string[] | null = null
  revision = 0
  readonly #scope: SubscriptionScope | null
  #filter: InterestFilter | null = null
  #tenantFilter: TenantFilter | null = null
  /** The watch that delivers missed changes from the store's history. It is null once the subscriber has caught up. */
  #replay: Watch | null = null
  #closed = false

  constructor(
    private readonly source: SubscriberSource,
    private readonly options: SubscriberOptions,
  ) {
    const { nodeId = "", interest } = options.node ?? {}
    this.nodeId = nodeId
    this.#scope = interest ? { interest, nodeId } : null
  }

  start(): void {
    if (!this.#isAhead()) return this.#sendFirst()
    // The subscriber is ahead, but this server may only be lagging, so it catches up first. The subscriber is rewound
    // only if the whole cluster has lost changes.
    this.source.store.barrier().then(
      () => this.#sendFirst(),
      (error) => this.#end(asOvlError(error)),
    )
  }

  close(): void {
    this.#closed = true
    this.#stopReplay()
    this.options.output.close()
  }

  receive(located: LocatedBatch): void {
    if (this.#closed || located.batch.revision <= this.revision) return
    if (located.newAccess.includes(this.nodeId)) return this.#beginWithSnapshot()
    this.#send(this.#filter ? located.filteredFor(this.#filter) : located.batch)
  }

  receiveHeld(batch: ChangeBatch): void {
    this.#send(batch)
  }

  /**
   * Restarts with a snapshot after a compaction, and otherwise ends the subscription. Call it when the watch that
   * delivers this subscriber's revisions has ended.
   */
  watchEnded(error: OvlError): void {
    if (error.code === "compacted") this.#beginWithSnapshot()
    else this.#end(error)
  }

  #end(error: OvlError): void {
    if (this.#closed) return
    this.close()
    this.options.onEnd(error)
  }

  #sendFirst(): void {
    if (this.#closed) return
    const { fromRevision } = this.options
    const { store } = this.source
    if (this.#isAhead()) return this.#beginWithSnapshot(true)
    const isKnown = fromRevision > 0 && !this.#lacksNonce()
    const hasSameAccess = (store.get(nodeAccessKey(this.nodeId))?.modRevision ?? 0) <= fromRevision
    // A limited node always starts with a snapshot, because the history does not say which tenant a removed record had.
    if (isKnown && hasSameAccess && !this.#tenants()) this.#begin(this.source.resumption(fromRevision, this.#scope))
    else this.#beginWithSnapshot()
  }

  /** True if the subscriber has seen a change that this server's store lacks. */
  #isAhead(): boolean {
    const { fromRevision, position } = this.options
    const { store, history } = this.source
    return (
      fromRevision > store.revision || (position !== undefined && history?.includes(position, fromRevision) === false)
    )
  }

  /**
   * True if the store has revision nonces and the subscriber has none, as after an upgrade. Nothing then shows that the
   * subscriber's revision belongs to this store's history, and not to one that a reverted disk has lost.
   */
  #lacksNonce(): boolean {
    return this.options.position === undefined && isNonce(this.source.history?.position())
  }

  /** Returns the tenants of a limited subscriber, or undefined for a subscriber that sees all tenants. */
  #tenants(): readonly string[] | undefined {
    return this.options.node ? tenantsOfNode(this.source.store, this.nodeId) : undefined
  }

  #beginWithSnapshot(isRewound = false): void {
    if (this.#closed) return
    this.#stopReplay()
    this.options.output.stop()
    const tenants = this.#tenants()
    this.#tenantFilter = tenants ? new TenantFilter(tenants) : null
    const snapshot = this.source.snapshot(this.#scope)
    this.#begin(isRewound ? { ...snapshot, opening: { ...snapshot.opening!, isRewound } } : snapshot)
  }

  /** Sends the first batch, then the changes after it. */
  #begin(first: ChangeBatch): void {
    const scope = this.#scope
    const head = first.opening?.head ?? first.revision
    if (scope) {
      const networks = first.opening?.networks ?? scope.interest.networks
      this.networks = networks
      this.#filter = new InterestFilter({ ...scope.interest, networks }, scope.nodeId, head)
    }
    this.#send(first)
    if (this.#closed) return
    const replay = this.source.store.watch(
      OVL_PREFIX,
      this.#watchFrom(first.revision),
      (raw) => this.receive(this.source.decode(raw)),
      (error) => this.watchEnded(error),
    )
    this.#replay = replay
    // The store's watch delivers the subscriber's missed changes in the microtask before this one. The revision `head`,
    // which the subscriber must reach, may have no change of the cluster state, so an empty batch reports it if
    // necessary.
    queueMicrotask(() => {
      if (this.#replay !== replay) return
      this.#stopReplay()
      if (this.revision < head) this.#send({ revision: head, snapshot: false, changes: [] })
      if (!this.#closed) this.options.output.start(this)
    })
  }

  #stopReplay(): void {
    this.#replay?.close()
    this.#replay = null
  }

  #send(batch: ChangeBatch): void {
    this.revision = batch.revision
    this.options.output.push(this.#tenantFilter?.apply(batch) ?? batch)
  }

  /**
   * Returns the revision from which to watch the store. If the cluster state has not changed since `revision`, the
   * watch starts at the current revision, because the store's history may not reach back to `revision`.
   */
  #watchFrom(revision: number): number {
    const { store } = this.source
    return revision >= store.lastChange(OVL_PREFIX) ? store.revision : revision
  }
}
