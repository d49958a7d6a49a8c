/**
 * Selects the changes that a subscriber with an interest receives: the endpoints of its networks, and its own endpoints
 * on any network. Subscribers with the same interest share one batch object, which is then encoded once for all of
 * them.
 */
import type { Catalog, Change, ChangeBatch } from "../../model/catalog.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import type { Interest } from "../cluster.ts"

/** Filtered batches of one revision that are shared by subscribers with the same networks. */
export const INTEREST_VIEWS_MAX = 1_024

/** Where an endpoint is. The change that removes an endpoint does not contain it. */
type Location = Pick<EndpointRecord, "networkId" | "nodeId">

/** The changes of one revision, with the location of each endpoint as far as it is known. */
export class LocatedBatch {
  readonly batch: ChangeBatch
  readonly #locations = new Map<string, Location>()
  /** Filtered batches by `InterestFilter.key`. */
  readonly #shared = new Map<string, ChangeBatch>()

  /**
   * `before` is the catalog without these changes. If it already has them, locations of removed endpoints are unknown.
   */
  constructor(batch: ChangeBatch, before: Catalog) {
    this.batch = batch
    for (const change of batch.changes) {
      const location = change.type === "endpoint" ? (change.value ?? before.endpoints.get(change.id)) : undefined
      if (location) this.#locations.set(change.id, location)
    }
  }

  filteredFor(filter: InterestFilter): ChangeBatch {
    const { batch } = this
    if (!batch.changes.some((change) => change.type === "endpoint")) return batch
    if (batch.changes.some((change) => filter.isIndividual(batch.revision, this.#locations.get(change.id))))
      return this.#filter(filter)
    const known = this.#shared.get(filter.key)
    if (known) return known
    const filtered = this.#filter(filter)
    if (this.#shared.size < INTEREST_VIEWS_MAX) this.#shared.set(filter.key, filtered)
    return filtered
  }

  #filter(filter: InterestFilter): ChangeBatch {
    const { revision, snapshot, changes } = this.batch
    const isIncluded = (change: Change) =>
      change.type !== "endpoint" || filter.includes(revision, this.#locations.get(change.id))
    return { revision, snapshot, changes: changes.filter(isIncluded) }
  }
}

/** The filter of one subscriber. */
export class InterestFilter {
  /** Equal for filters with the same networks. */
  readonly key: string
  readonly #networks: ReadonlySet<string>
  readonly #nodeId: string
  /** Networks whose endpoints the first batch had as of `#freshAt`. Older changes of theirs would undo newer ones. */
  readonly #fresh: ReadonlySet<string>
  readonly #freshAt: number

  constructor(interest: Interest, nodeId: string, freshAt: number) {
    this.#networks = new Set(interest.networks)
    this.key = [...this.#networks].sort().join()
    this.#nodeId = nodeId
    this.#fresh = new Set(interest.fresh)
    this.#freshAt = freshAt
  }

  /** Whether the result for this change may differ from that of other filters with the same key. */
  isIndividual(revision: number, location: Location | undefined): boolean {
    if (location === undefined) return false
    const isOwnElsewhere = location.nodeId === this.#nodeId && !this.#networks.has(location.networkId)
    return isOwnElsewhere || this.#wasSent(revision, location)
  }

  /** The removal of an endpoint whose location is unknown goes to all subscribers. */
  includes(revision: number, location: Location | undefined): boolean {
    if (location === undefined) return true
    if (this.#wasSent(revision, location)) return false
    return this.#networks.has(location.networkId) || location.nodeId === this.#nodeId
  }

  #wasSent(revision: number, location: Location): boolean {
    return revision <= this.#freshAt && this.#fresh.has(location.networkId)
  }
}

/** The networks of a subscriber's snapshot: those of its interest, and those on which it has endpoints. */
export function snapshotNetworks(catalog: Catalog, interest: Interest, nodeId: string): string[] {
  const own = catalog.endpointsOfNode(nodeId).map((endpoint) => endpoint.networkId)
  return [...new Set([...interest.networks, ...own])].sort()
}

/** The catalog with the endpoints of these networks; null: of all. Nodes come before their endpoints. */
export function snapshotOf(catalog: Catalog, networks: string[] | null): ChangeBatch {
  const endpoints = networks ? endpointsOf(catalog, networks) : [...catalog.endpoints.values()].map(asChange)
  const { revision } = catalog
  return {
    revision,
    snapshot: true,
    changes: [...sharedChanges(catalog), ...endpoints],
    opening: { head: revision, networks },
  }
}

/** The endpoints of these networks, as changes. */
export function endpointsOf(catalog: Catalog, networks: readonly string[]): Change[] {
  return networks.flatMap((id) => [...catalog.endpointsOf(id)].map(asChange))
}

function asChange(endpoint: EndpointRecord): Change {
  return { type: "endpoint", id: endpoint.id, value: endpoint }
}

/** What every subscriber receives. */
function sharedChanges(catalog: Catalog): Change[] {
  return [
    ...[...catalog.networks.values()].map((value): Change => ({ type: "network", id: value.id, value })),
    ...[...catalog.nodes.values()].map((value): Change => ({ type: "node", id: value.id, value })),
    ...[...catalog.alive].map((id): Change => ({ type: "alive", id, value: true })),
  ]
}
