/** Finds the workloads of `route add --via` that run, but do not forward. Only their own node can tell. */
import type { Kernel } from "../../kernel/kernel.ts"
import { type Family, familyOf } from "../../model/addresses/ip.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import { addressesOf, type EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { isGuest } from "../../model/endpoints/endpoint-kind.ts"
import { deviceSysctl } from "../../model/kernel/dataplane.ts"
import type { RouteRecord } from "../../model/routing/route.ts"
import { describeRoute, destinationsOf } from "../../model/routing/settings.ts"
import { FORWARDING_KEYS } from "../../model/workloads/sysctls.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

export interface ForwardingFault {
  reason: string
  /** True if the router forwards in none of the route's address families. */
  isDown: boolean
  problem: Problem
}

/** Returns the families in which a local endpoint does not forward. A guest has a kernel of its own, and is not read. */
export function familiesNotForwarded({ diagnostics }: Pick<Kernel, "diagnostics">, endpoint: EndpointRecord): Family[] {
  const { netns, ifname } = endpoint
  if (!netns || isGuest(endpoint)) return []
  const keys = { 4: deviceSysctl(4, ifname, "forwarding"), 6: FORWARDING_KEYS[6] }
  return addressesOf(endpoint)
    .map(familyOf)
    .filter((family) => diagnostics.sysctl(netns, keys[family]) === "0")
}

/** Describes a router that does not forward in the families `off`. Returns null if the route needs none of them. */
export function routerFault(
  clusterState: ClusterState,
  route: RouteRecord,
  router: EndpointRecord,
  off: readonly Family[],
): ForwardingFault | null {
  const own = addressesOf(router).map(familyOf)
  const needed = destinationsOf(route)
    .map(familyOf)
    .filter((family) => own.includes(family))
  const missing = needed.filter((family) => off.includes(family))
  if (missing.length === 0) return null
  const reason = `${router.workload} does not forward ${missing.map((family) => `IPv${family}`).join(" or ")}`
  const network = clusterState.nameOf("networks", route.networkId)
  const message = `route ${route.id} of network ${network} ${describeRoute(route)}: ${reason}`
  const hint = `start it with ${missing.map((family) => `--sysctl ${FORWARDING_KEYS[family]}=1`).join(" ")}`
  const problem: Problem = newProblem("route_down", { message, hint })
  return { reason, isDown: missing.length === needed.length, problem }
}
