/** Finds which of the routes that name this node its host can carry, and why it cannot carry the others. */
import type { Kernel } from "../../kernel/kernel.ts"
import {
  familyOf,
  parseSubnet,
  subnetOfInterface,
  subnetsOverlap,
  subnetContainsSubnet,
} from "../../model/addresses/ip.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import type { Obstacle, RouteGroup } from "../../model/routing/router-namespace.ts"
import type { RouteRecord } from "../../model/routing/route.ts"
import { DEFAULT_DESTINATION, destinationsOf } from "../../model/routing/settings.ts"
import { subnetsOf } from "../../overlay/desired-network.ts"
import { publicOnLink } from "../../overlay/on-link.ts"
import type { OwnRoutes } from "./own-routes.ts"

export interface RouterCapability {
  /** The destination prefixes that the host can carry. */
  carried: string[]
  obstacles: Obstacle[]
  /** The host's addresses on the group's device. */
  hostAddresses: string[]
  /** The public prefixes on the host's links. They are read only for a group with a default route. */
  onLink: string[]
}

export interface RouteObstaclesOptions {
  clusterState: ClusterState
  nodeId: string
  kernel: Pick<Kernel, "routerNamespaces" | "hostFacts" | "ipv6Facts">
  ownRoutes: OwnRoutes
}

export class RouteObstacles {
  /** The public prefixes on the host's links, cached because reading them lists all devices and routes. */
  #onLink: string[] | null = null

  constructor(private readonly deps: RouteObstaclesOptions) {}

  /** Returns what the host can carry of the group's routes. It reads the kernel, and throws the kernel's errors. */
  of({ networkId, device, routes }: RouteGroup): RouterCapability {
    const { clusterState, kernel } = this.deps
    const subnets = subnetsOf(clusterState, networkId)
    const families = new Set(subnets.map(familyOf))
    const carried = new Set<string>()
    const obstacles: Obstacle[] = []
    for (const route of routes) {
      const prefixes = destinationsOf(route).filter((prefix) => families.has(familyOf(prefix)))
      for (const [at, prefix] of prefixes.entries()) {
        const why = this.#whyOverlaps(subnets, prefix) ?? this.#whyNotReached(route, prefix)
        if (why === null) carried.add(prefix)
        else obstacles.push({ routeId: route.id, why, ...(at > 0 && { isPartial: true }) })
      }
    }
    const hostAddresses = device === undefined ? [] : kernel.routerNamespaces.addressesOf(device)
    const hasDefault = routes.some(({ to }) => to === DEFAULT_DESTINATION)
    if (hasDefault) this.#onLink ??= this.#readOnLink()
    return { carried: [...carried], obstacles, hostAddresses, onLink: this.#onLink ?? [] }
  }

  /** Whether the host sends the packets of a route to a subnet by its default route. Throws the kernel's errors. */
  usesDefaultGateway({ id, to, device }: RouteRecord): boolean {
    if (to === DEFAULT_DESTINATION || device !== undefined || this.deps.ownRoutes.ids.has(id)) return false
    return this.deps.kernel.routerNamespaces.hostRoute(to)?.isDefault === true
  }

  /** Makes the next call of `of` read the host's links again. */
  forgetLinks(): void {
    this.#onLink = null
  }

  #readOnLink(): string[] {
    const { kernel } = this.deps
    const { addresses, routes } = kernel.hostFacts()
    return publicOnLink({ addresses, routes: [...routes, ...kernel.ipv6Facts().routes] })
  }

  /**
   * Returns why the egress bridge's subnet conflicts with the prefix or the network, or null. The router namespace has
   * an interface on that bridge, whose subnet an internal network may overlap.
   */
  #whyOverlaps(subnets: readonly string[], prefix: string): string | null {
    const text = this.deps.clusterState.nodes.get(this.deps.nodeId)?.egressSubnet
    if (!text) return null
    const bridge = subnetOfInterface(text)
    if (subnetContainsSubnet(bridge, parseSubnet(prefix))) return `uses ${text} for its egress bridge`
    const overlaps = subnets.some((each) => subnetsOverlap(parseSubnet(each), bridge))
    return overlaps ? `has the egress subnet ${text}, which overlaps the network` : null
  }

  #whyNotReached({ id, to, device }: RouteRecord, prefix: string): string | null {
    const { routerNamespaces } = this.deps.kernel
    if (device !== undefined) {
      const hasCarrier = routerNamespaces.hasCarrier(device)
      if (hasCarrier === null) return `has no interface ${device}`
      return hasCarrier ? null : `has no carrier on ${device}`
    }
    const found = routerNamespaces.hostRoute(prefix)
    if (!found)
      return `has no ${to === DEFAULT_DESTINATION ? `IPv${familyOf(prefix)} default route` : `route to ${to}`}`
    if (to !== DEFAULT_DESTINATION && !found.isDefault) this.deps.ownRoutes.add(id)
    else if (this.deps.ownRoutes.ids.has(id)) return `has lost its route to ${to}`
    return found.hasCarrier ? null : `has no carrier on ${found.device}`
  }
}
