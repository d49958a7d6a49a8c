/** Runs the router namespaces of the routes that name this node, or stands by to take them over. */
import { Timer } from "../../base/clock.ts"
import { asOvlError, tryOr } from "../../base/errors.ts"
import { Job, type JobResult } from "../../base/job.ts"
import type { ChangeBatch } from "../../model/cluster-state.ts"
import type { RequestAnswer, RequestParams } from "../../model/diagnostics/requests.ts"
import { isRouterEndpoint, namespaceProgramOf, ROUTE_PROGRAM } from "../../model/endpoints/endpoint-kind.ts"
import type { NamespacePath } from "../../model/kernel/dataplane.ts"
import type { Observation } from "../../model/nodes/observation.ts"
import { type RouteGroup, routeGroups } from "../../model/routing/router-namespace.ts"
import { sortedRoutes } from "../../model/routing/view.ts"
import type { ClusterStateReplica } from "../cluster-state/replica.ts"
import { touches } from "../components.ts"
import type { LeaderContact } from "../servers/leader-contact.ts"
import { routerObservations, routerProblems, viaObservations } from "./route-status.ts"
import type { RouteWatchOptions } from "./route-watch.ts"
import { RouteObstacles, type RouteObstaclesOptions } from "./route-obstacles.ts"
import { RouterNamespace, type RouterNamespaceOptions } from "./router-namespace.ts"
import type { Problem } from "../../model/problem.ts"

/** The time between two readings of the host's routes and carriers, and between two renewals of the LAN leases. */
const TICK_MS = 2_000
const TICKS_PER_COMPARISON = 5

export interface RouterNamespacesOptions
  extends Omit<RouterNamespaceOptions, "watching">,
    Pick<RouteWatchOptions, "prober" | "causes" | "routeProbes" | "connect" | "drops">,
    Pick<RouteObstaclesOptions, "ownRoutes"> {
  replica: Pick<ClusterStateReplica, "holdNetworks" | "waitForRevision">
  contact: Pick<LeaderContact, "isClusterStateCurrent">
}

export class RouterNamespaces {
  readonly #deps: RouterNamespacesOptions & RouterNamespaceOptions
  readonly #host: RouteObstacles
  readonly #routers = new Map<NamespacePath, RouterNamespace>()
  readonly #placing: Job
  readonly #timer: Timer
  #ticks = 0
  #isSynced = false
  #isChecking = false
  /** Whether a router namespace may be left that no route needs. */
  #mayHaveUnused = true

  constructor(options: RouterNamespacesOptions) {
    const isChanging = () => options.dataplane.reconciler.isDeferred
    this.#deps = { ...options, watching: { ...options, isChanging } }
    this.#host = new RouteObstacles(options)
    this.#placing = new Job(() => this.#place(), { retry: { clock: options.clock, ms: TICK_MS } })
    this.#timer = new Timer(options.clock, () => this.#tick())
  }

  clusterStateSynced(): void {
    this.#isSynced = true
    this.#placing.request()
  }

  /**
   * Updates the routers synchronously, so that their filters follow the routes before the node acknowledges the change.
   */
  applyBatch({ snapshot, changes }: ChangeBatch): void {
    if (snapshot || touches(changes, "route")) this.#followRoutes()
    if (this.#routers.size === 0 || (!snapshot && changes.length === 0)) return
    for (const router of this.#routers.values()) router.program()
    const mayMove = changes.some(
      ({ type, value }) => type === "alive" || (type === "endpoint" && (value === null || isRouterEndpoint(value))),
    )
    if (mayMove) this.#placing.request()
  }

  /** Restores this node's router namespaces and repairs their contents. Call after each reconcile. Never throws. */
  check(): void {
    // Prevent recursion: restoring a router namespace causes a reconcile, which calls `check` again.
    if (this.#isChecking || this.#timer.isClosed) return
    this.#isChecking = true
    try {
      const endpoints = [...this.#routers.values()].flatMap(({ endpoint }) => endpoint ?? [])
      this.#deps.daemonNamespaces.restore(endpoints.filter((each) => !this.#deps.dataplane.presence.isAttaching(each)))
      for (const router of this.#routers.values()) router.program({ compares: true })
    } finally {
      this.#isChecking = false
    }
  }

  /** Reads the host's routes ahead of the next tick, so that a router refuses the packets of a lost route at once. */
  hostChanged(): void {
    if (this.#timer.isClosed) return
    this.#host.forgetLinks()
    for (const router of this.#routers.values()) {
      router.observe()
      router.program()
    }
  }

  async answer({
    networkIds,
    revision,
    places,
    takeover,
  }: RequestParams<"routeRelays">): Promise<RequestAnswer<"routeRelays">> {
    await this.#deps.replica.waitForRevision(revision)
    const meant = () => [...this.#routers.values()].filter(({ group }) => networkIds.includes(group.networkId))
    for (const router of meant()) {
      router.observe()
      router.program()
    }
    if (places) await this.#placing.run()
    const obstacles = meant().flatMap((router) =>
      router.group.relay === takeover?.relay ? router.obstaclesToTakeover(takeover) : router.obstacles(),
    )
    if (takeover) this.#placing.request()
    const byGateway = meant()
      .flatMap(({ group }) => group.routes)
      .filter((route) => tryOr(false, () => this.#host.usesDefaultGateway(route)))
    return { revision: this.#deps.clusterState.revision, obstacles, byGateway: byGateway.map(({ id }) => id) }
  }

  problems(): Problem[] {
    return [...this.#routers.values()].flatMap((router) => routerProblems(this.#deps, router))
  }

  observations(): Observation[] {
    const byNode = [...this.#routers.values()].flatMap((router) => routerObservations(this.#deps, router))
    return [...byNode, ...viaObservations(this.#deps)]
  }

  /** Stops all timers and sockets. The router namespaces stay in the kernel. */
  close(): void {
    this.#timer.close()
    this.#placing.close()
    for (const router of this.#routers.values()) router.close()
  }

  #followRoutes(): void {
    const { clusterState, nodeId } = this.#deps
    const own = clusterState
      .records("routes")
      .values()
      .filter(({ nodeIds }) => nodeIds?.includes(nodeId))
    const groups = new Map(routeGroups(sortedRoutes(own)).map((group) => [group.ns, group]))
    this.#deps.ownRoutes.keepOnly(clusterState.records("routes"))
    for (const [ns, router] of this.#routers) {
      if (groups.has(ns)) continue
      // Without routes, the router namespace refuses all packets until the cluster has removed its endpoint.
      router.group = { ...router.group, routes: [] }
      router.observe()
      router.program()
      router.close()
      this.#routers.delete(ns)
    }
    for (const [ns, group] of groups) {
      const router = this.#routers.getOrInsertComputed(ns, () => new RouterNamespace(this.#deps, this.#host, group))
      router.group = group
      router.observe()
    }
    this.#mayHaveUnused = true
    this.#placing.request()
    if (this.#routers.size === 0) this.#timer.cancel()
    else if (!this.#timer.isPending) this.#timer.repeat(TICK_MS)
    this.check()
  }

  #tick(): void {
    const compares = ++this.#ticks % TICKS_PER_COMPARISON === 0
    if (compares) this.#host.forgetLinks()
    for (const router of this.#routers.values()) router.observe()
    if (compares) this.check()
    for (const router of this.#routers.values()) {
      router.program()
      router.renew()
    }
    this.#placing.request()
  }

  async #place(): Promise<JobResult> {
    if (!this.#isSynced || this.#timer.isClosed) return "done"
    // Decide nothing on outdated cluster state, which shows neither the failure of a node nor its return.
    if (!this.#deps.contact.isClusterStateCurrent) return this.#mayHaveUnused ? "again" : "done"
    const removal = await Promise.allSettled([this.#withdrawUnused()])
    const results = await Promise.allSettled([...this.#routers.values()].map((router) => router.place()))
    const [failed] = [...removal, ...results].filter((each) => each.status === "rejected")
    if (failed) this.#deps.log.debug("cannot place the router of a route", { why: asOvlError(failed.reason).message })
    return failed ? "again" : "done"
  }

  /**
   * Removes the endpoints and namespaces of routers that no route needs. It must not run while a router is being
   * created, because that router's namespace has no endpoint yet.
   */
  async #withdrawUnused(): Promise<void> {
    const { clusterState, nodeId, endpoints, daemonNamespaces } = this.#deps
    const exists = ({ ns }: RouteGroup) => this.#deps.kernel.identify(ns) !== null
    const isLeft = (router: RouterNamespace) =>
      (router.needsNoNamespace && exists(router.group)) ||
      (router.group.nodeIds.length > 1 && !router.needsTrial && exists(router.trial))
    if (!this.#mayHaveUnused && !this.#routers.values().some(isLeft)) return
    this.#mayHaveUnused = false
    const trials = [...this.#routers.values()].flatMap((router) => (router.needsTrial ? [router.trial.ns] : []))
    const needed = new Set([...this.#routers.keys(), ...trials])
    const unused = clusterState
      .endpointsOfNode(nodeId)
      .filter((each) => isRouterEndpoint(each) && !needed.has(namespaceProgramOf(each)!))
    try {
      await endpoints.allocator.records.remove(unused)
    } catch (error) {
      this.#mayHaveUnused = true
      throw error
    }
    daemonNamespaces.removeUnused(ROUTE_PROGRAM, () => false)
  }
}
