/**
 * Selects the changes that a subscriber with an interest receives: the endpoints of its networks, and its own endpoints
 * on any network. Subscribers with the same selection share one batch object, which is then encoded once for all of
 * them.
 */
import { type Catalog, type Change, type ChangeBatch, changeOf, type Located } from "../../model/catalog.ts"
import type { Interest } from "../cluster.ts"
import { type Plural, pluralOf, replicated, resourceOf } from "../../model/resources.ts"

/** Different selections of one revision that are kept for further subscribers. */
const SHARED_SELECTIONS_MAX = 64

/** A change concerns this node, and the subscribers of this network, if there is one. */
interface Location {
  nodeId: string
  networkId: string | null
}

/** The changes of one revision, with the location of each as far as it is known. */
export class LocatedBatch {
  readonly batch: ChangeBatch
  /** The nodes whose access the revision changes. */
  readonly newAccess: readonly string[]
  /** The changes that go to all subscribers. */
  readonly forAll: Change[]
  /** Whether one of those is more than the record or the liveness of a node. */
  readonly isUrgentForAll: boolean
  /** The nodes that need the revision at once, and the networks whose subscribers do. */
  readonly nodeIds: Set<string>
  readonly networkIds = new Set<string>()
  /** One for each change. Undefined: the change goes to all subscribers. */
  readonly #locations: (Location | undefined)[]
  /** By a digit for each change: 1 if it is selected. */
  readonly #selections = new Map<string, ChangeBatch>()

  /**
   * `before` is the catalog without these changes. If it already has them, locations of removed endpoints are unknown.
   */
  constructor(batch: ChangeBatch, before: Catalog, newAccess: readonly string[] = []) {
    this.batch = batch
    this.newAccess = newAccess
    this.#locations = batch.changes.map((change) => {
      const plural = pluralOf(change.type)
      if (plural && resourceOf(plural).replicate === "network")
        return (change.value ?? before.records(plural).get(change.id)) as Located | undefined
      const isPrivate = before.revision < batch.revision && changesOnlyBootId(change, before)
      return isPrivate ? { nodeId: change.id, networkId: null } : undefined
    })
    this.forAll = batch.changes.filter((_, index) => this.#locations[index] === undefined)
    this.isUrgentForAll = !this.forAll.every(isOfNode)
    this.nodeIds = new Set([...newAccess, ...this.forAll.filter(isOfNode).map(({ id }) => id)])
    for (const location of this.#locations) {
      if (location) this.nodeIds.add(location.nodeId)
      if (location?.networkId) this.networkIds.add(location.networkId)
    }
  }

  filteredFor(filter: InterestFilter): ChangeBatch {
    const { revision, changes } = this.batch
    let digits = ""
    for (const location of this.#locations) digits += filter.includes(revision, location) ? "1" : "0"
    const known = this.#selections.get(digits)
    if (known) return known
    const selection = { ...this.batch, changes: changes.filter((_, index) => digits[index] === "1") }
    if (this.#selections.size < SHARED_SELECTIONS_MAX) this.#selections.set(digits, selection)
    return selection
  }
}

export function isOfNode({ type }: Change): boolean {
  return type === "node" || type === "alive"
}

/** No node reads the boot id of another one, and it changes with every reboot. */
function changesOnlyBootId(change: Change, before: Catalog): boolean {
  if (change.type !== "node" || change.value === null) return false
  return Bun.deepEquals({ ...before.nodes.get(change.id), bootId: change.value.bootId }, change.value)
}

/** The filter of one subscriber. */
export class InterestFilter {
  readonly #networks: ReadonlySet<string | null>
  readonly #nodeId: string
  /** Networks whose endpoints the first batch had as of `#freshAt`. Older changes of theirs would undo newer ones. */
  readonly #fresh: ReadonlySet<string | null>
  readonly #freshAt: number

  constructor(interest: Interest, nodeId: string, freshAt: number) {
    this.#networks = new Set(interest.networks)
    this.#nodeId = nodeId
    this.#fresh = new Set(interest.fresh)
    this.#freshAt = freshAt
  }

  includes(revision: number, location: Location | undefined): boolean {
    if (location === undefined) return true
    if (revision <= this.#freshAt && this.#fresh.has(location.networkId)) return false
    return this.#networks.has(location.networkId) || location.nodeId === this.#nodeId
  }
}

/** The networks of a subscriber's snapshot: those of its interest, of its endpoints, and of published services. */
export function snapshotNetworks(catalog: Catalog, interest: Interest, nodeId: string): string[] {
  const own = catalog.endpointsOfNode(nodeId).map((endpoint) => endpoint.networkId)
  return [...new Set([...interest.networks, ...own, ...catalog.publishedNetworks()])].sort()
}

/** The catalog with the endpoints of these networks; null: of all. Nodes come before their endpoints. */
export function snapshotOf(catalog: Catalog, networks: string[] | null): ChangeBatch {
  const changesOf = (plural: Plural) =>
    Array.from(catalog.records(plural).values(), (record) => changeOf(plural, record.id, record))
  const alive = Array.from(catalog.alive, (id): Change => ({ type: "alive", id, value: true }))
  const located = networks ? catalog.changesOn(networks) : replicated("network").flatMap(changesOf)
  const { revision } = catalog
  return {
    revision,
    snapshot: true,
    changes: [...replicated("all").flatMap(changesOf), ...alive, ...located],
    opening: { head: revision, networks },
  }
}
