/** Keeps the routes of networks in the namespaces of this node's workloads, and lets their routers' ports forward. */
import { tryOr } from "../../base/errors.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { HOST_NAMESPACE, type NamespacePath } from "../../model/kernel/dataplane.ts"
import { isDaemonNamespace } from "../../model/endpoints/daemon-namespaces.ts"
import type { RouteRecord } from "../../model/routing/route.ts"
import { routerOf } from "../../model/routing/routers.ts"
import { removedStandbyProblem, routeProblem } from "../../model/routing/view.ts"
import { type WorkloadRoutes, workloadRoutes } from "../../model/routing/workload-routes.ts"
import { problemOfTenant } from "../../model/tenants/tenant.ts"
import { hasRemovalOf, touches } from "../components.ts"
import type { AntiSpoofing } from "./anti-spoof.ts"
import { familiesNotForwarded, routerFault } from "./forwarding-faults.ts"
import type { Attach, Part, PartContext, Pass, Update } from "./part.ts"
import type { Problem } from "../../model/problem.ts"

const PART = "routes"

export interface WorkloadRoutingOptions extends PartContext {
  antiSpoofing: Pick<AntiSpoofing, "followRouters">
}

export class WorkloadRouting implements Part {
  /** The routes that this process has last written into each namespace. */
  readonly #written = new Map<NamespacePath, WorkloadRoutes>()
  /** A text of the routes and routers of each network that has routes and local endpoints, by the network's id. */
  #routers = new Map<string, string>()
  /** The namespace to which a container runtime is moving an endpoint, by the endpoint's id. */
  #starting: ReadonlyMap<string, NamespacePath> = new Map()

  constructor(private readonly deps: WorkloadRoutingOptions) {}

  /** Touches only the namespaces whose routes the batch changes. */
  applyBatch({ snapshot, changes, localEndpoints }: Update): void {
    if (this.#isUnused) return
    const { clusterState, nodeId, kernel } = this.deps
    const { byNetwork } = clusterState.indexOfNode(nodeId)
    const changedNetworks = this.#followRouters()
    const concernsAll = snapshot || touches(changes, "service")
    const endpoints = [
      ...(concernsAll ? [...this.#routers.keys()] : []).concat(changedNetworks).flatMap((id) => [...byNetwork.get(id)]),
      ...localEndpoints,
    ]
    const hasRemoval = hasRemovalOf(changes, "endpoint")
    const isShortened = (ns: NamespacePath) => this.#written.get(ns)?.addresses.length !== this.#addressCount(ns)
    const shortened = hasRemoval || snapshot ? kernel.routes.namespaces().filter(isShortened) : []
    this.#write([...namespacesOf(endpoints), ...shortened], "changed")
  }

  /** Throws the kernel's refusal, so that a workload does not start without its routes. */
  attach({ endpoints }: Attach): void {
    if (this.#isUnused) return
    this.#followRouters()
    const wanted = this.#wanted(namespacesOf(endpoints))
    this.deps.kernel.routes.set(wanted, (ns, apply) => {
      apply()
      this.#note(ns, wanted.get(ns)!)
    })
  }

  /** A full reconcile also covers the namespaces that have routes and no endpoint any more. */
  endPass({ kind, namespaces, endpoints }: Pass): void {
    const { clusterState, nodeId, kernel } = this.deps
    if (kind === "partial") this.#check(namespaces)
    if (kind !== "full") return
    const used = clusterState.indexOfNode(nodeId).namespaces
    this.#check([...namespacesOf(endpoints), ...kernel.routes.namespaces().filter((ns) => !used.has(ns))])
  }

  /** Compares and repairs the routes in these namespaces. */
  #check(namespaces: Iterable<NamespacePath>): void {
    if (this.#isUnused) return
    this.#followRouters()
    this.#write(namespaces, "all")
  }

  /** Writes the routes of endpoints whose records do not have their namespace yet. Each call replaces the last. */
  setStarting(starting: ReadonlyMap<string, NamespacePath>): void {
    const before = this.#starting
    this.#starting = starting
    this.#check([...before.values(), ...starting.values()])
  }

  /** Reports the routes that are down or have lost a node, in the networks on which this node has endpoints. */
  problems(): Problem[] {
    const { clusterState } = this.deps
    return [...this.#routers.keys()].flatMap((id) =>
      [...clusterState.routesOf(id)]
        .flatMap(
          (route) =>
            routeProblem(clusterState, route) ??
            this.#forwardingProblem(route) ??
            removedStandbyProblem(clusterState, route) ??
            [],
        )
        .map((problem) => problemOfTenant(problem, clusterState.networks.get(id)?.tenant)),
    )
  }

  #forwardingProblem(route: RouteRecord): Problem | undefined {
    const { clusterState, nodeId, kernel } = this.deps
    const router = route.via === undefined ? null : routerOf(clusterState, route)
    if (router?.nodeId !== nodeId) return undefined
    const off = tryOr([], () => familiesNotForwarded(kernel, router))
    return routerFault(clusterState, route, router, off)?.problem
  }

  get #isUnused(): boolean {
    const { clusterState, kernel } = this.deps
    return clusterState.records("routes").size + kernel.routes.namespaces().length + this.#routers.size === 0
  }

  /** Lets anti-spoofing follow the routers, and returns the ids of the networks whose routes or routers have changed. */
  #followRouters(): string[] {
    const { clusterState, nodeId, antiSpoofing } = this.deps
    const { byNetwork } = clusterState.indexOfNode(nodeId)
    const before = this.#routers
    this.#routers = new Map()
    for (const route of clusterState.records("routes").values()) {
      if (byNetwork.count(route.networkId) === 0) continue
      const router = routerOf(clusterState, route)
      const text = JSON.stringify([
        route.id,
        route.via,
        router?.id,
        router?.nodeId,
        router?.ip,
        router?.ip6,
        router?.mac,
      ])
      this.#routers.set(route.networkId, (this.#routers.get(route.networkId) ?? "") + text)
    }
    const all = new Set([...before.keys(), ...this.#routers.keys()])
    const changed = [...all].filter((id) => before.get(id) !== this.#routers.get(id))
    antiSpoofing.followRouters(changed)
    return changed
  }

  #endpointsIn(ns: NamespacePath): EndpointRecord[] {
    const { clusterState, nodeId } = this.deps
    const starting = [...this.#starting].flatMap(([id, path]) => (path === ns && clusterState.endpoints.get(id)) || [])
    return [...new Set([...clusterState.indexOfNode(nodeId).byNamespace.get(ns), ...starting])]
  }

  #addressCount(ns: NamespacePath): number {
    return this.#endpointsIn(ns).reduce((sum, { ip, ip6 }) => sum + Number(!!ip) + Number(!!ip6), 0)
  }

  /** Returns the routes that each namespace needs, or null to remove them. One that neither has nor needs any is left out. */
  #wanted(namespaces: Iterable<NamespacePath>): Map<NamespacePath, WorkloadRoutes | null> {
    const { clusterState, kernel, scheduler, presence } = this.deps
    const routers = new Map<RouteRecord, EndpointRecord | null>()
    const cachedRouter = (route: RouteRecord) => routers.getOrInsertComputed(route, () => routerOf(clusterState, route))
    const routed = new Set(kernel.routes.namespaces())
    const wanted = new Map<NamespacePath, WorkloadRoutes | null>()
    for (const ns of new Set(namespaces)) {
      // The namespace of WireGuard clients is left out, because each client has a routing table of its own there.
      if (ns === HOST_NAMESPACE || isDaemonNamespace(ns, ["wireguard"])) continue
      const endpoints = this.#endpointsIn(ns)
      const state = workloadRoutes(clusterState, endpoints, cachedRouter)
      // The endpoint's path may lead to another program's namespace by now.
      if (state && endpoints.some((each) => this.#starting.has(each.id) || presence.hasNamespace(each)))
        wanted.set(ns, state)
      else if (routed.has(ns)) scheduler.removing(() => wanted.set(ns, null))
    }
    return wanted
  }

  #write(namespaces: Iterable<NamespacePath>, which: "all" | "changed"): void {
    const { kernel, scheduler } = this.deps
    const wanted = this.#wanted(namespaces)
    const isKnown = (ns: NamespacePath) => Bun.deepEquals(this.#written.get(ns), wanted.get(ns))
    if (which === "changed") for (const ns of wanted.keys()) if (isKnown(ns)) wanted.delete(ns)
    if (wanted.size === 0) return
    scheduler.attempt({ part: PART }, () =>
      kernel.routes.set(wanted, (ns, apply) => {
        const wasKnown = isKnown(ns)
        this.#written.delete(ns)
        const changes = scheduler.attempt({ part: PART, step: ns }, apply)
        if (changes === undefined) return
        this.#note(ns, wanted.get(ns)!)
        if (wasKnown && changes.length > 0) this.#report(ns, changes)
      }),
    )
  }

  #note(ns: NamespacePath, state: WorkloadRoutes | null): void {
    if (state) this.#written.set(ns, state)
    else this.#written.delete(ns)
  }

  /** Reports a repair, except in a container: its runtime sets up the interfaces after ovl has first written the routes. */
  #report(ns: NamespacePath, changes: readonly string[]): void {
    if (this.#endpointsIn(ns).some(({ owner }) => owner)) return
    const findings = [{ object: `routes in ${ns}`, expected: "as ovl made them", found: "something else" }]
    this.deps.scheduler.report({ findings, plan: changes.join("\n") })
  }
}

function namespacesOf(endpoints: readonly EndpointRecord[]): NamespacePath[] {
  return endpoints.flatMap(({ netns }) => netns || [])
}
