/** What exists for a limited node: the records of its tenants. */
import type { Catalog } from "../../model/catalog.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import type { ServiceRecord } from "../../model/services/service.ts"
import type { ClusterContext } from "../context.ts"
import { tenantsOfNode } from "./node-records.ts"

/** Null for an administrator. */
export function scopeOfNode({ store, catalog }: ClusterContext, nodeId: string): TenantScope | null {
  const tenants = tenantsOfNode(store, nodeId)
  return tenants ? new TenantScope(tenants, catalog) : null
}

/** A record of another tenant and a missing one give the same result. */
export class TenantScope {
  readonly tenants: readonly string[]
  readonly #catalog: () => Catalog

  /** `catalog` returns all records, as the store has them. */
  constructor(tenants: readonly string[], catalog: () => Catalog) {
    this.tenants = tenants
    this.#catalog = catalog
  }

  hasNetwork(id: string): boolean {
    const network = this.#catalog().networks.get(id)
    return network !== undefined && this.tenants.includes(network.tenant)
  }

  endpoint(id: string): EndpointRecord | undefined {
    return this.#own(this.#catalog().endpoints.get(id))
  }

  service(id: string): ServiceRecord | undefined {
    return this.#own(this.#catalog().records("services").get(id))
  }

  countEndpoints(): number {
    const catalog = this.#catalog()
    const own = catalog.networks.keys().filter((id) => this.hasNetwork(id))
    return own.reduce((sum, id) => sum + catalog.endpointCount(id), 0)
  }

  #own<T extends { networkId: string }>(record: T | undefined): T | undefined {
    return record && this.hasNetwork(record.networkId) ? record : undefined
  }
}
