/** Refuses what would make a workload the router between two networks that must stay apart. */
import type { ClusterState } from "../../model/cluster-state.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { isHost } from "../../model/endpoints/endpoint-kind.ts"
import { areTogether, endpointsBeside, isNamedRouter, routerConflict } from "../../model/routing/router-networks.ts"
import { selectEndpoints } from "../../model/services/members.ts"

/**
 * Checks the router of a new or changed route. Every endpoint named `via` is checked, because each may become the
 * router. Errors: router_unsafe (conflict).
 */
export function checkRouters(clusterState: ClusterState, networkId: string, via: string): void {
  for (const router of selectEndpoints(clusterState, networkId, { kind: "name", name: via })) {
    const conflict = !isHost(router) && routerConflict(clusterState, router, endpointsBeside(clusterState, router))
    if (conflict) throw conflict
  }
}

/**
 * Checks that new endpoints, which the cluster state does not have yet, make no router unsafe. Errors: router_unsafe
 * (conflict).
 */
export function checkNewEndpoints(
  clusterState: ClusterState,
  created: readonly EndpointRecord[],
  replaced: readonly EndpointRecord[] = [],
): void {
  if (clusterState.records("routes").size === 0) return
  for (const endpoint of created) {
    const beside = [
      ...endpointsBeside(clusterState, endpoint).filter((each) => !replaced.includes(each)),
      ...created.filter((each) => areTogether(endpoint, each)),
    ]
    for (const router of beside.filter((each) => isNamedRouter(clusterState, each))) {
      const conflict = routerConflict(clusterState, router, router === endpoint ? beside : [endpoint])
      if (conflict) throw conflict
    }
  }
}
