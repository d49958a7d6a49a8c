/** Keeps the relays of the routes that name this node, or stands by for them. */
import { Timer } from "../../base/clock.ts"
import { asOvlError } from "../../base/errors.ts"
import { Job, type JobResult } from "../../base/job.ts"
import type { ChangeBatch } from "../../model/catalog.ts"
import type { RequestAnswer, RequestParams } from "../../model/diagnostics/requests.ts"
import { isRouteRelay, relayOf, ROUTE_PROGRAM } from "../../model/endpoint-kind.ts"
import type { NamespacePath } from "../../model/kernel/dataplane.ts"
import type { Problem } from "../../model/node.ts"
import { routeGroups } from "../../model/routing/relay-state.ts"
import { routerOf } from "../../model/routing/routers.ts"
import { obstacleProblem, sortedRoutes } from "../../model/routing/view.ts"
import { problemOfTenant } from "../../model/tenant.ts"
import type { CatalogReplica } from "../catalog/catalog-replica.ts"
import type { LeaderContact } from "../servers/leader-contact.ts"
import { RouteObstacles, type RouteObstaclesOptions } from "./route-obstacles.ts"
import { RouteRelay, type RouteRelayOptions } from "./route-relay.ts"

/** Of reading the host's routes and carriers, and of renewing leases. */
const TICK_MS = 2_000
const TICKS_PER_COMPARISON = 5

export interface RouteRelaysOptions extends RouteRelayOptions, Pick<RouteObstaclesOptions, "ownRoutes"> {
  replica: Pick<CatalogReplica, "holdNetworks" | "waitForRevision">
  contact: Pick<LeaderContact, "isCatalogCurrent">
}

export class RouteRelays {
  readonly #o: RouteRelaysOptions
  readonly #host: RouteObstacles
  readonly #relays = new Map<NamespacePath, RouteRelay>()
  readonly #placing: Job
  readonly #timer: Timer
  #ticks = 0
  #isSynced = false
  #isChecking = false
  /** A relay may be left that no route needs. */
  #mayHaveUnused = true

  constructor(options: RouteRelaysOptions) {
    this.#o = options
    this.#host = new RouteObstacles(options)
    this.#placing = new Job(options.clock, TICK_MS, () => this.#place())
    this.#timer = new Timer(options.clock, () => this.#tick())
  }

  catalogSynced(): void {
    this.#isSynced = true
    this.#placing.request()
  }

  /** The filters follow the routes before the node acknowledges the change. */
  applyBatch({ snapshot, changes }: ChangeBatch): void {
    if (snapshot || changes.some(({ type }) => type === "route")) this.#followRoutes()
    if (this.#relays.size === 0 || (!snapshot && changes.length === 0)) return
    for (const relay of this.#relays.values()) relay.program()
    const mayMove = changes.some(
      ({ type, value }) => type === "alive" || (type === "endpoint" && (value === null || isRouteRelay(value))),
    )
    if (mayMove) this.#placing.request()
  }

  /** Restores and compares this node's relays. Call after each reconcile. Never throws. */
  check(): void {
    // Restoring a relay causes a reconcile.
    if (this.#isChecking || this.#timer.isClosed) return
    this.#isChecking = true
    try {
      const endpoints = [...this.#relays.values()].flatMap(({ endpoint }) => endpoint ?? [])
      this.#o.relays.restore(endpoints.filter((each) => !this.#o.dataplane.presence.isAttaching(each)))
      for (const relay of this.#relays.values()) relay.program({ compares: true })
    } finally {
      this.#isChecking = false
    }
  }

  async answer({ networkIds, revision, places }: RequestParams<"routeRelays">): Promise<RequestAnswer<"routeRelays">> {
    await this.#o.replica.waitForRevision(revision)
    const meant = () => [...this.#relays.values()].filter(({ group }) => networkIds.includes(group.networkId))
    for (const relay of meant()) {
      relay.observe()
      relay.program()
    }
    if (places) await this.#placing.run()
    return { revision: this.#o.catalog.revision, obstacles: meant().flatMap((relay) => relay.obstacles()) }
  }

  problems(): Problem[] {
    const { catalog, nodeId } = this.#o
    return [...this.#relays.values()].flatMap((relay) =>
      relay.group.routes.flatMap((route) => {
        const obstacle = relay.obstacles().find(({ routeId, isPartial }) => routeId === route.id && !isPartial)
        if (!obstacle) return []
        const standsBy = (routerOf(catalog, route)?.nodeId ?? nodeId) !== nodeId
        const problem = obstacleProblem(catalog, route, { nodeId, obstacle, standsBy })
        return problemOfTenant(problem, catalog.networks.get(route.networkId)?.tenant)
      }),
    )
  }

  /** Leaves the kernel as it is. */
  close(): void {
    this.#timer.close()
    this.#placing.close()
    for (const relay of this.#relays.values()) relay.close()
  }

  #followRoutes(): void {
    const { catalog, nodeId } = this.#o
    const own = catalog
      .records("routes")
      .values()
      .filter(({ nodeIds }) => nodeIds?.includes(nodeId))
    const groups = new Map(routeGroups(sortedRoutes(own)).map((group) => [group.ns, group]))
    this.#o.ownRoutes.keepOnly(catalog.records("routes"))
    for (const [ns, relay] of this.#relays) {
      if (groups.has(ns)) continue
      // It refuses everything until the cluster has removed its endpoint.
      relay.group = { ...relay.group, routes: [] }
      relay.observe()
      relay.program()
      relay.close()
      this.#relays.delete(ns)
    }
    for (const [ns, group] of groups) {
      const relay = this.#relays.getOrInsertComputed(ns, () => new RouteRelay(this.#o, this.#host, group))
      relay.group = group
      relay.observe()
    }
    this.#mayHaveUnused = true
    this.#placing.request()
    if (this.#relays.size === 0) this.#timer.cancel()
    else if (!this.#timer.isPending) this.#timer.repeat(TICK_MS)
    this.check()
  }

  #tick(): void {
    for (const relay of this.#relays.values()) relay.observe()
    if (++this.#ticks % TICKS_PER_COMPARISON === 0) this.check()
    for (const relay of this.#relays.values()) {
      relay.program()
      relay.renew()
    }
    this.#placing.request()
  }

  async #place(): Promise<JobResult> {
    if (!this.#isSynced || this.#timer.isClosed) return "done"
    // An outdated catalog shows neither the failure of a node nor its return.
    if (!this.#o.contact.isCatalogCurrent) return this.#mayHaveUnused ? "again" : "done"
    const removal = await Promise.allSettled([this.#withdrawUnused()])
    const results = await Promise.allSettled([...this.#relays.values()].map((relay) => relay.place()))
    const [failed] = [...removal, ...results].filter((each) => each.status === "rejected")
    if (failed) this.#o.log.debug("cannot place the router of a route", { why: asOvlError(failed.reason).message })
    return failed ? "again" : "done"
  }

  /** Runs between the creations, whose namespaces have no endpoint yet. */
  async #withdrawUnused(): Promise<void> {
    const { catalog, nodeId, endpoints, relays } = this.#o
    const isLeft = ({ group, needsNoNamespace }: RouteRelay) =>
      needsNoNamespace && this.#o.kernel.identify(group.ns) !== null
    if (!this.#mayHaveUnused && !this.#relays.values().some(isLeft)) return
    this.#mayHaveUnused = false
    const unused = catalog
      .endpointsOfNode(nodeId)
      .filter((each) => isRouteRelay(each) && !this.#relays.has(relayOf(each)!))
    try {
      await endpoints.allocator.records.remove(unused)
    } catch (error) {
      this.#mayHaveUnused = true
      throw error
    }
    relays.removeUnused(ROUTE_PROGRAM, () => false)
  }
}
