/** Reduces the stream of a limited node to the nodes of the cluster and the records of its tenants. */
import type { Change, ChangeBatch } from "../../model/cluster-state.ts"
import { withTenantsAmong } from "../../model/tenants/tenant.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"

/**
 * Filters one stream, starting with its snapshot. A record that cannot be attributed to one of the tenants is left out.
 */
export class TenantFilter {
  /**
   * The kind and id of each record that was sent to the node. A removal carries only kind and id, so this set decides
   * whether the node gets the removal.
   */
  readonly #sent = new Set<string>()

  constructor(private readonly tenants: readonly string[]) {}

  apply({ opening, ...batch }: ChangeBatch): ChangeBatch {
    // Networks are noted first, because one transaction may create a network and its rules in any order.
    for (const change of batch.changes)
      if (change.type === "network" && this.#isOwn(change)) this.#sent.add(keyOf(change))
    const changes = batch.changes.flatMap((change) => this.#shown(change) ?? [])
    if (!opening) return { ...batch, changes }
    const networks = opening.networks?.filter((id) => this.#hasNetwork(id)) ?? null
    return { ...batch, changes, opening: { ...opening, networks } }
  }

  #shown(change: Change): Change | null {
    if (change.type === "alive" || change.type === "rotation") return change
    if (change.type === "node")
      return { ...change, value: change.value && this.#withOwnStock(withTenantsAmong(change.value, this.tenants)) }
    if (change.value === null) return this.#sent.delete(keyOf(change)) ? change : null
    if (!this.#isOwn(change)) return null
    this.#sent.add(keyOf(change))
    return change
  }

  #withOwnStock(node: NodeRecord): NodeRecord {
    if (!node.stock?.share) return node
    const { share } = node.stock
    const depths = Object.fromEntries(Object.entries(share.depths).filter(([id]) => this.#hasNetwork(id)))
    const except = share.except.filter((entry) => this.#hasNetwork(entry.split("/")[0]!))
    return { ...node, stock: { ...node.stock, share: { ...share, depths, except } } }
  }

  #isOwn({ type, value }: Exclude<Change, { type: "alive" }>): boolean {
    if (value === null) return false
    if (type === "tenant") return this.tenants.includes(value.name)
    if (type === "network") return this.tenants.includes(value.tenant)
    return "networkId" in value && this.#hasNetwork(value.networkId)
  }

  #hasNetwork(id: string): boolean {
    return this.#sent.has(keyOf({ type: "network", id }))
  }
}

function keyOf({ type, id }: Pick<Change, "type" | "id">): string {
  return `${type} ${id}`
}
