/** What this host can carry of the routes that name it. */
import type { Kernel } from "../../kernel/kernel.ts"
import { familyOf, parseSubnet, subnetOfInterface, subnetsOverlap } from "../../model/addresses/ip.ts"
import type { Catalog } from "../../model/catalog.ts"
import type { Obstacle, RouteGroup } from "../../model/routing/relay-state.ts"
import type { RouteRecord } from "../../model/routing/route.ts"
import { DEFAULT_DESTINATION, destinationsOf, isWithin } from "../../model/routing/settings.ts"
import { subnetsOf } from "../../overlay/desired-network.ts"
import type { OwnRoutes } from "./own-routes.ts"

export interface RelayCapability {
  /** Prefixes. */
  carried: string[]
  obstacles: Obstacle[]
  /** The host's addresses on the group's device. */
  hostAddresses: string[]
}

export interface RouteObstaclesOptions {
  catalog: Catalog
  nodeId: string
  kernel: Pick<Kernel, "routeRelays">
  ownRoutes: OwnRoutes
}

export class RouteObstacles {
  readonly #o: RouteObstaclesOptions

  constructor(options: RouteObstaclesOptions) {
    this.#o = options
  }

  /** Reads the kernel, and throws its errors. */
  of({ networkId, device, routes }: RouteGroup): RelayCapability {
    const { catalog, kernel } = this.#o
    const subnets = subnetsOf(catalog, networkId)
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
    const hostAddresses = device === undefined ? [] : kernel.routeRelays.addressesOf(device)
    return { carried: [...carried], obstacles, hostAddresses }
  }

  /** The relay has an interface on the egress bridge, whose subnet an internal network may overlap. */
  #whyOverlaps(subnets: readonly string[], prefix: string): string | null {
    const text = this.#o.catalog.nodes.get(this.#o.nodeId)?.egressSubnet
    if (!text) return null
    const bridge = subnetOfInterface(text)
    if (isWithin(parseSubnet(prefix), bridge)) return `uses ${text} for its egress bridge`
    const overlaps = subnets.some((each) => subnetsOverlap(parseSubnet(each), bridge))
    return overlaps ? `has the egress subnet ${text}, which overlaps the network` : null
  }

  #whyNotReached({ id, to, device }: RouteRecord, prefix: string): string | null {
    const { routeRelays } = this.#o.kernel
    if (device !== undefined) {
      const hasCarrier = routeRelays.hasCarrier(device)
      if (hasCarrier === null) return `has no interface ${device}`
      return hasCarrier ? null : `has no carrier on ${device}`
    }
    const found = routeRelays.hostRoute(prefix)
    if (!found)
      return `has no ${to === DEFAULT_DESTINATION ? `IPv${familyOf(prefix)} default route` : `route to ${to}`}`
    if (to !== DEFAULT_DESTINATION && !found.isDefault) this.#o.ownRoutes.add(id)
    else if (this.#o.ownRoutes.ids.has(id)) return `has lost its route to ${to}`
    return found.hasCarrier ? null : `has no carrier on ${found.device}`
  }
}
