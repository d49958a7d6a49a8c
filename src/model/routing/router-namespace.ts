/**
 * The router namespace that a node keeps for routes with `--node`: what it needs of its host, and its desired state.
 */
import * as z from "zod"
import type { NamespacePath } from "../kernel/dataplane.ts"
import { routerNamespacePath } from "../endpoints/daemon-namespaces.ts"
import { routeTargetSchema } from "./route-probe.ts"
import type { RouteRecord } from "./route.ts"

const TRIAL_NODE_CHARS = 8

/** The routes that share one router namespace. */
export interface RouteGroup {
  ns: NamespacePath
  networkId: string
  /** The name of the router namespace's endpoint: the routes' stored field `relay`. */
  relay: string
  /** The nodes that can carry the routes, in the order in which the oldest route lists them. */
  nodeIds: string[]
  device: string | undefined
  routes: RouteRecord[]
}

/** Groups routes by their router namespace. `routes` must be oldest first. Routes through a workload are left out. */
export function routeGroups(routes: readonly RouteRecord[]): RouteGroup[] {
  const groups = new Map<NamespacePath, RouteGroup>()
  for (const route of routes) {
    const { networkId, relay, nodeIds, device } = route
    if (relay === undefined || nodeIds === undefined) continue
    const ns = routerNamespacePath(networkId, relay)
    groups.getOrInsertComputed(ns, () => ({ ns, networkId, relay, nodeIds, device, routes: [] })).routes.push(route)
  }
  return [...groups.values()]
}

/**
 * Returns the name of the endpoint from which a node that stands by probes its own host. The endpoint is in a namespace
 * of its own, forwards nothing, and exists only while a node of the group fails.
 */
export function trialName(relay: string, nodeId: string): string {
  return relay + nodeId.slice(0, TRIAL_NODE_CHARS)
}

export function liveNodes(
  { alive }: { alive: ReadonlySet<string> },
  { nodeIds }: Pick<RouteGroup, "nodeIds">,
): string[] {
  return nodeIds.filter((id) => alive.has(id))
}

/** Why a node cannot carry a route. */
export const obstacleSchema = z.object({
  routeId: z.string(),
  /** The reason, worded to follow the node's name in a sentence. */
  why: z.string(),
  /** True if only the IPv6 half of a default route is refused, as on many hosts. The route is still up. */
  isPartial: z.boolean().optional(),
})
export type Obstacle = z.infer<typeof obstacleSchema>

/** The reasons why nodes cannot carry routes, by node id. Only nodes that have answered are listed. */
export type Obstacles = ReadonlyMap<string, readonly Obstacle[]>

/** The question of a router's node that cannot carry some routes: would another node do better? */
export const takeoverQuestionSchema = z.object({
  relay: z.string(),
  routeIds: z.array(z.string()),
  /** The targets that have passed the asking node's host. The other host's firewall probably admits them too. */
  targets: z.array(routeTargetSchema),
  /** True if the asking node may still carry the routes, so that only a node whose probes pass should offer itself. */
  needsProbes: z.boolean(),
})
export type TakeoverQuestion = z.infer<typeof takeoverQuestionSchema>

/** The host's route to a destination. */
export interface HostRoute {
  /** The part of the destination that the route covers. */
  part: string
  device: string
  hasCarrier: boolean
  /** True if the route covers half of all addresses or more. */
  isDefault: boolean
}

export const OVERLAY_DEVICE = "eth0"
export const EGRESS_DEVICE = "eth1"
export const LAN_DEVICE = "lan0"

/**
 * How long a router namespace passes frames without a renewal by its daemon. This is longer than a restart of the
 * daemon, and about as long as a silent node counts as alive.
 */
export const LAN_LEASE_MS = 10_000

export interface LanState {
  /** The host's interface on the LAN, which is the parent of the macvlan. */
  parent: string
  mac: string
  /** The router namespace's own addresses. They and the `proxied` addresses have no prefix length. */
  addresses: string[]
  prefixes: string[]
  /** The addresses of endpoints and services for which the router namespace answers ARP and neighbour solicitations. */
  proxied: string[]
  /** A macvlan does not reach its own host, so the host's addresses are routed by the egress interface. */
  hostRoutes: { dst: string; via: string }[]
  /** True if another node stands by. The router namespace then passes frames only while the daemon renews its lease. */
  isLeased: boolean
}

export interface RouterNamespaceState {
  ns: NamespacePath
  families: (4 | 6)[]
  /** The prefixes that the network's workloads reach through the egress interface, with source NAT. */
  translated: string[]
  /** Destinations that the host cannot carry now. A wider prefix of `translated` must not take their packets. */
  refused: string[]
  /** The prefixes to which a default route does not lead. A narrower prefix of `translated` may open them. */
  notOutside: string[]
  lan: LanState | null
}
