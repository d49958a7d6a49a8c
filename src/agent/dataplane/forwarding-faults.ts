/** Finds the workloads of `route add --via` that run, but do not forward. Only their own node can tell. */
import type { Kernel } from "../../kernel/kernel.ts"
import { type Family, familyOf } from "../../model/addresses/ip.ts"
import type { Catalog } from "../../model/catalog.ts"
import { addressesOf, type EndpointRecord } from "../../model/endpoint.ts"
import { isGuest } from "../../model/endpoint-kind.ts"
import { deviceSysctl } from "../../model/kernel/dataplane.ts"
import type { Problem } from "../../model/node.ts"
import type { RouteRecord } from "../../model/routing/route.ts"
import { describeRoute, destinationsOf } from "../../model/routing/settings.ts"
import { FORWARDING_KEYS } from "../../model/sysctls.ts"

export interface ForwardingFault {
  reason: string
  /** It forwards in none of the route's families. */
  isDown: boolean
  problem: Problem
}

/** The families in which a local endpoint forwards nothing. A guest forwards in a kernel of its own. */
export function familiesNotForwarded({ diagnostics }: Pick<Kernel, "diagnostics">, endpoint: EndpointRecord): Family[] {
  const { netns, ifname } = endpoint
  if (!netns || isGuest(endpoint)) return []
  const keys = { 4: deviceSysctl(4, ifname, "forwarding"), 6: FORWARDING_KEYS[6] }
  return addressesOf(endpoint)
    .map(familyOf)
    .filter((family) => diagnostics.sysctl(netns, keys[family]) === "0")
}

/** `off`: the result of `familiesNotForwarded` for the router. Null if it forwards all that the route leads to it. */
export function routerFault(
  catalog: Catalog,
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
  const network = catalog.nameOf("networks", route.networkId)
  const message = `route ${route.id} of network ${network} ${describeRoute(route)}: ${reason}`
  const hint = `start it with ${missing.map((family) => `--sysctl ${FORWARDING_KEYS[family]}=1`).join(" ")}`
  const problem: Problem = { code: "route_down", message, hint, level: "warning" }
  return { reason, isDown: missing.length === needed.length, problem }
}
