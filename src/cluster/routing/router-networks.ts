/** Refuses what would make a workload the router between two networks that must stay apart. */
import type { Catalog } from "../../model/catalog.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import { isHost } from "../../model/endpoint-kind.ts"
import { areTogether, endpointsBeside, isNamedRouter, routerConflict } from "../../model/routing/router-networks.ts"
import { selectEndpoints } from "../../model/services/members.ts"

/** For a new or changed route. Each endpoint with the name may become its router. Errors: router_unsafe (conflict). */
export function checkRouters(catalog: Catalog, networkId: string, via: string): void {
  for (const router of selectEndpoints(catalog, networkId, { kind: "name", name: via })) {
    const conflict = !isHost(router) && routerConflict(catalog, router, endpointsBeside(catalog, router))
    if (conflict) throw conflict
  }
}

/** For endpoints that the catalog does not have yet. Errors: router_unsafe (conflict). */
export function checkNewEndpoints(catalog: Catalog, created: readonly EndpointRecord[]): void {
  if (catalog.records("routes").size === 0) return
  for (const endpoint of created) {
    const beside = [...endpointsBeside(catalog, endpoint), ...created.filter((each) => areTogether(endpoint, each))]
    for (const router of beside.filter((each) => isNamedRouter(catalog, each))) {
      const conflict = routerConflict(catalog, router, router === endpoint ? beside : [endpoint])
      if (conflict) throw conflict
    }
  }
}
