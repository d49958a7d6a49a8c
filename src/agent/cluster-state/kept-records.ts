/**
 * Records that this node keeps in its cluster state although the cluster lacks them or has an older version: after a
 * restore, and for containers that started without a server. They are merged into each batch of the change stream.
 */
import { keepOnly } from "../../base/collections.ts"
import type { Change, ChangeBatch } from "../../model/cluster-state.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { mayServe, type TenantRecord } from "../../model/tenants/tenant.ts"

export interface KeptRecordsOptions {
  nodeId: string
  /** Removes endpoints of this node from the cluster. */
  withdraw: (ids: string[]) => void
  /** Applies changes to this node's cluster state and kernel. */
  amend: (changes: Change[]) => void
}

export class KeptRecords {
  readonly endpoints = new Map<string, EndpointRecord>()
  readonly networks = new Map<string, NetworkRecord>()
  /** The tenants of the kept networks. */
  readonly tenants = new Map<string, TenantRecord>()
  /** The cluster's versions of this node's kept endpoints. */
  readonly #stored = new Map<string, EndpointRecord>()
  /**
   * Endpoints of other nodes that are hidden from this node because a kept endpoint has their address or MAC. After a
   * restore, their nodes are about to withdraw them again.
   */
  readonly #hidden = new Map<string, EndpointRecord>()

  constructor(private readonly deps: KeptRecordsOptions) {}

  isOwn({ nodeId }: EndpointRecord): boolean {
    return nodeId === this.deps.nodeId
  }

  /**
   * Returns the cluster's version of a kept endpoint; null if the cluster has sent none since the endpoint was kept.
   */
  storedVersion(id: string): EndpointRecord | null {
    return this.#stored.get(id) ?? null
  }

  /** Returns the batch merged with the kept records, as this node should apply it. */
  complete(batch: ChangeBatch): ChangeBatch {
    if (this.endpoints.size + this.networks.size + this.tenants.size + this.#hidden.size === 0) return batch
    const listed = new Set(batch.changes.map(({ id }) => id))
    if (batch.snapshot) keepOnly(this.#hidden, listed)
    const changes = batch.changes.flatMap((change) => this.#accept(change, batch.snapshot))
    if (!batch.snapshot) return { ...batch, changes: [...changes, ...this.#reveal()] }
    this.#forgetForeignTenants(batch)
    this.#forget(
      [...this.endpoints.values()].filter(({ networkId }) => !listed.has(networkId) && !this.networks.has(networkId)),
    )
    const tenants = [...this.tenants.values()].map((value): Change => ({ type: "tenant", id: value.id, value }))
    const networks = [...this.networks.values()].map((value): Change => ({ type: "network", id: value.id, value }))
    return {
      ...batch,
      changes: [
        ...tenants,
        ...networks,
        ...changes,
        ...[...this.endpoints.values()].map(presenceOf),
        ...this.#reveal(),
      ],
    }
  }

  /** Stops keeping one of this node's endpoints. Call when the cluster has stored the kept version. */
  settle(id: string): void {
    const stored = this.#stored.get(id)
    this.#forget([{ id }])
    this.deps.amend([...(stored ? [presenceOf(stored)] : []), ...this.#reveal()])
  }

  /** Removes kept endpoints from the cluster state, and the kept networks and tenants that no kept endpoint uses. */
  drop(endpoints: readonly Pick<EndpointRecord, "id">[]): void {
    const changes = [...this.#forget(endpoints), ...this.#reveal()]
    const used = new Set([...this.endpoints.values()].map(({ networkId }) => networkId))
    for (const id of [...this.networks.keys()].filter((each) => !used.has(each))) {
      this.networks.delete(id)
      changes.push({ type: "network", id, value: null })
    }
    for (const { id, name } of this.tenants.values()) {
      if (this.networks.values().some(({ tenant }) => tenant === name)) continue
      this.tenants.delete(id)
      changes.push({ type: "tenant", id, value: null })
    }
    this.deps.amend(changes)
  }

  /**
   * Forgets the kept networks and tenants that this limited node may not serve. Its snapshot lacks them for that
   * reason, not because the cluster has lost them.
   */
  #forgetForeignTenants({ changes }: ChangeBatch): void {
    const self = changes.find(({ id }) => id === this.deps.nodeId)
    if (self?.type !== "node" || !self.value) return
    for (const { id, tenant } of this.networks.values()) if (!mayServe(self.value, tenant)) this.networks.delete(id)
    for (const { id, name } of this.tenants.values()) if (!mayServe(self.value, name)) this.tenants.delete(id)
  }

  #forget(endpoints: readonly Pick<EndpointRecord, "id">[]): Change[] {
    for (const { id } of endpoints) for (const records of [this.endpoints, this.#stored]) records.delete(id)
    return endpoints.map(({ id }) => ({ type: "endpoint", id, value: null }))
  }

  /** Translates a change from the cluster into the changes to this node's cluster state. */
  #accept(change: Change, isSnapshot: boolean): Change[] {
    if (change.type === "tenant") this.tenants.delete(change.id)
    if (change.type === "network") {
      this.networks.delete(change.id)
      const removed = change.value
        ? []
        : [...this.endpoints.values()].filter(({ networkId }) => networkId === change.id)
      return [...this.#forget(removed), change]
    }
    if (change.type !== "endpoint") return [change]
    const { id, value } = change
    if (value && this.isOwn(value) && this.endpoints.has(id)) {
      this.#stored.set(id, value)
      return []
    }
    this.#forget([{ id }])
    const wasHidden = this.#hidden.delete(id)
    const conflicts = value ? this.#keptLike(value) : []
    if (!value || conflicts.length === 0) return [change]
    // A new endpoint with the same address or MAC shows that the kept endpoint of another node is gone.
    if (!isSnapshot && !wasHidden && !conflicts.some((each) => this.isOwn(each)))
      return [...this.#forget(conflicts), change]
    if (this.isOwn(value)) this.deps.withdraw([id])
    else this.#hidden.set(id, value)
    return []
  }

  /** Returns the kept endpoints that conflict with this endpoint: same network, and same IP address or MAC. */
  #keptLike({ networkId, ip, ip6, mac }: EndpointRecord): EndpointRecord[] {
    const isLike = (kept: EndpointRecord) => (ip && kept.ip === ip) || kept.mac === mac || (ip6 && kept.ip6 === ip6)
    return [...this.endpoints.values()].filter((kept) => kept.networkId === networkId && isLike(kept))
  }

  /** Returns the changes that add the hidden endpoints which no longer conflict with a kept endpoint. */
  #reveal(): Change[] {
    const free = [...this.#hidden.values()].filter((each) => this.#keptLike(each).length === 0)
    for (const { id } of free) this.#hidden.delete(id)
    return free.map(presenceOf)
  }
}

export function presenceOf(value: EndpointRecord): Change {
  return { type: "endpoint", id: value.id, value }
}
