/**
 * Decides whether this node has the relay of a group of routes. Each of the group's nodes decides for itself, and the
 * endpoint's name admits only one. A relay moves when its node fails, or carries less than another could; never back.
 */
import { asOvlError } from "../../base/errors.ts"
import type { EndpointSpec } from "../../cluster/cluster.ts"
import { bareAddresses, type EndpointRecord } from "../../model/endpoint.ts"
import { ROUTE_PROGRAM } from "../../model/endpoint-kind.ts"
import {
  EGRESS_DEVICE,
  liveNodes,
  type Obstacle,
  OVERLAY_DEVICE,
  type RouteGroup,
} from "../../model/routing/relay-state.ts"
import { routerOf } from "../../model/routing/routers.ts"
import { hasIpv6Subnet } from "../../overlay/egress-ipv6.ts"
import type { CatalogReplica } from "../catalog/catalog-replica.ts"
import type { AgentContext } from "../components.ts"
import type { EndpointManager } from "../endpoints/endpoint-manager.ts"
import type { NodeRequests } from "../requests/node-requests.ts"
import type { Relays } from "./relays.ts"

/** A node that has failed to create a relay is not handed it again for this long. */
const FAILURE_KEPT_MS = 60_000
/** A link that is down for a moment moves nothing. */
const HANDOVER_AFTER_MS = 1_500

export interface RelayPlacementOptions extends Pick<AgentContext, "nodeId" | "catalog" | "kernel" | "clock" | "log"> {
  replica: Pick<CatalogReplica, "holdNetworks">
  endpoints: Pick<EndpointManager, "allocator">
  requests: Pick<NodeRequests, "call">
  relays: Relays
}

export class RelayPlacement {
  readonly #o: RelayPlacementOptions
  /** Ends the hold on the network, whose endpoints a client would not know otherwise. */
  #release: (() => void) | null = null
  /** Its successor asks for the same addresses, so that the neighbour rows of members and of a LAN stay right. */
  #former: EndpointRecord | null = null
  #failure: { why: string; at: number } | null = null
  /** Since when this node has the relay and an obstacle. This and the above are on the monotonic clock. */
  #hinderedSince: number | null = null
  #isClosed = false

  constructor(options: RelayPlacementOptions) {
    this.#o = options
  }

  /** Why this node could not create the relay a moment ago. */
  get failure(): string | null {
    return this.#failure && this.#o.clock.monotonic() - this.#failure.at < FAILURE_KEPT_MS ? this.#failure.why : null
  }

  /** `obstacles` returns this node's, with `failure`. Errors: those of the cluster while no server answers. */
  async decide(group: RouteGroup, obstacles: () => readonly Obstacle[]): Promise<void> {
    const { catalog, nodeId, replica } = this.#o
    this.#release ??= await replica.holdNetworks([group.networkId])
    if (this.#isClosed) return this.close()
    const relay = () => routerOf(catalog, group.routes[0]!)
    const found = relay()
    this.#former = found ?? this.#former
    if (found?.nodeId === nodeId) return this.#keepOrGiveUp(group, found, obstacles())
    this.#hinderedSince = null
    if (found && catalog.alive.has(found.nodeId)) return
    const counts = (await this.#countsOfOthers(group)).set(nodeId, countOf(group, obstacles()))
    const best = group.nodeIds.find((id) => counts.get(id) === Math.min(...counts.values()))
    if (best === nodeId && relay()?.id === found?.id && !this.#isClosed) await this.#create(group)
  }

  close(): void {
    this.#isClosed = true
    this.#release?.()
    this.#release = null
  }

  async #keepOrGiveUp(group: RouteGroup, endpoint: EndpointRecord, obstacles: readonly Obstacle[]): Promise<void> {
    const { clock, endpoints, log } = this.#o
    this.#failure = null
    const count = countOf(group, obstacles)
    this.#hinderedSince = count > 0 ? (this.#hinderedSince ?? clock.monotonic()) : null
    if (this.#hinderedSince === null || clock.monotonic() - this.#hinderedSince < HANDOVER_AFTER_MS) return
    const others = await this.#countsOfOthers(group)
    if (this.#isClosed || !others.values().some((other) => other < count)) return
    log.warn("handing the router of a route over", { endpoint: endpoint.name, why: obstacles[0]!.why })
    await endpoints.allocator.records.remove([endpoint])
  }

  /** By the id of each other node that answers: the number of routes that it cannot carry. */
  async #countsOfOthers(group: RouteGroup): Promise<Map<string, number>> {
    const { catalog, nodeId, requests } = this.#o
    const others = liveNodes(catalog, group).filter((id) => id !== nodeId)
    const params = { networkIds: [group.networkId], revision: catalog.revision, places: false }
    const counts = new Map<string, number>()
    for (const [id, result] of await requests.call(others, "routeRelays", params))
      if ("answer" in result) counts.set(id, countOf(group, result.answer.obstacles))
    return counts
  }

  async #create(group: RouteGroup): Promise<void> {
    try {
      await this.#attach(group)
      this.#failure = null
    } catch (error) {
      const { kind, code, message } = asOvlError(error)
      const winner = routerOf(this.#o.catalog, group.routes[0]!)
      if (kind === "unavailable") throw error
      if (winner && this.#o.catalog.alive.has(winner.nodeId)) return
      const why = `cannot create the router: ${message}`
      if (why !== this.failure) this.#o.log.error("cannot create the router of a route", { why: message })
      this.#failure = { why, at: this.#o.clock.monotonic() }
      // The address has passed to a member since the relay was removed.
      if (!winner && ["address_taken", "mac_taken"].includes(code)) this.#former = null
    }
  }

  async #attach({ ns, networkId, relay }: RouteGroup): Promise<void> {
    const { catalog, nodeId, kernel, relays } = this.#o
    const { allocator } = this.#o.endpoints
    const network = catalog.get("networks", networkId)
    const spec: EndpointSpec = {
      ...{ networkId, nodeId, workload: relay, name: relay, origin: "attach", egress: null, mac: null },
      ...(this.#former ? { ...bareAddresses(this.#former), takeOver: relay } : { ip: null, ip6: null }),
      ifname: OVERLAY_DEVICE,
      netns: relays.ensure(ns),
      netnsId: kernel.identify(ns),
      owner: { program: ROUTE_PROGRAM, id: relay, ifname: OVERLAY_DEVICE },
    }
    // Also on an internal network, and on one with a router: the relay's filter limits what the members reach.
    const ipv6 = hasIpv6Subnet(network) && kernel.ipv6Facts().missing === null
    await allocator.create([spec], { index: 0, ifname: EGRESS_DEVICE, ipv6 })
  }
}

function countOf({ routes }: RouteGroup, obstacles: readonly Obstacle[]): number {
  return routes.filter(({ id }) => obstacles.some(({ routeId, isPartial }) => routeId === id && !isPartial)).length
}
