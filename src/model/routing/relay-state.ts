/** The relay of routes by a node: what it needs of its host, and its desired state. */
import * as z from "zod"
import type { NamespacePath } from "../kernel/dataplane.ts"
import { routeRelayPath } from "../relay.ts"
import type { RouteRecord } from "./route.ts"

/** Routes that share a relay. */
export interface RouteGroup {
  ns: NamespacePath
  networkId: string
  /** The name of its endpoint. */
  relay: string
  /** In the order of the oldest route. */
  nodeIds: string[]
  device: string | undefined
  routes: RouteRecord[]
}

/** `routes` come oldest first. Those by a workload are left out. */
export function routeGroups(routes: readonly RouteRecord[]): RouteGroup[] {
  const groups = new Map<NamespacePath, RouteGroup>()
  for (const route of routes) {
    const { networkId, relay, nodeIds, device } = route
    if (relay === undefined || nodeIds === undefined) continue
    const ns = routeRelayPath(networkId, relay)
    groups.getOrInsertComputed(ns, () => ({ ns, networkId, relay, nodeIds, device, routes: [] })).routes.push(route)
  }
  return [...groups.values()]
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
  /** Follows the node's name in a sentence. */
  why: z.string(),
  /** Only IPv6 of a default route is refused, as on many hosts. The route is up. */
  isPartial: z.boolean().optional(),
})
export type Obstacle = z.infer<typeof obstacleSchema>

/** The obstacles of nodes that have answered, by the node's id. */
export type Obstacles = ReadonlyMap<string, readonly Obstacle[]>

/** The host's route to a destination. */
export interface HostRoute {
  device: string
  hasCarrier: boolean
  /** It covers half of all addresses or more. */
  isDefault: boolean
}

export const OVERLAY_DEVICE = "eth0"
export const EGRESS_DEVICE = "eth1"
export const LAN_DEVICE = "lan0"

/** Longer than a restart of the daemon, and about as long as its node counts as alive. */
export const LAN_LEASE_MS = 10_000

export interface LanState {
  /** The host's interface. */
  parent: string
  mac: string
  /** The relay's own. Here and below without prefix length. */
  addresses: string[]
  prefixes: string[]
  /** The addresses of members and services, for which the relay answers ARP and neighbour solicitations. */
  proxied: string[]
  /** A macvlan does not reach its own host, so the host's addresses are routed by the egress interface. */
  hostRoutes: { dst: string; via: string }[]
  /** Another node stands by: the relay passes frames only while the daemon renews its lease. */
  isLeased: boolean
}

export interface RouteRelayState {
  ns: NamespacePath
  families: (4 | 6)[]
  /** Prefixes that members reach by the egress interface, with source NAT. */
  translated: string[]
  /** Destinations that the host cannot carry now. A wider prefix of `translated` must not take their packets. */
  refused: string[]
  lan: LanState | null
}
