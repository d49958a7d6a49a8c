/** Keeps the routes of networks in the namespaces of this node's workloads, and lets their routers' ports forward. */
import { tryOr } from "../../base/errors.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import type { ChangeBatch } from "../../model/catalog.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import { HOST_NAMESPACE, type NamespacePath } from "../../model/kernel/dataplane.ts"
import type { Problem } from "../../model/node.ts"
import { isRelayPath } from "../../model/relay.ts"
import type { RouteRecord } from "../../model/routing/route.ts"
import { routerOf } from "../../model/routing/routers.ts"
import { routeProblem } from "../../model/routing/view.ts"
import { type WorkloadRoutes, workloadRoutes } from "../../model/routing/workload-routes.ts"
import { problemOfTenant } from "../../model/tenant.ts"
import type { AgentContext } from "../components.ts"
import { familiesNotForwarded, routerFault } from "./forwarding-faults.ts"
import type { AntiSpoofSync } from "./anti-spoof.ts"
import type { EndpointPresence } from "./endpoint-presence.ts"
import type { RepairTracker } from "./repair-tracker.ts"

export interface WorkloadRoutingOptions extends Pick<AgentContext, "nodeId" | "catalog"> {
  kernel: Pick<Kernel, "routes" | "diagnostics">
  presence: EndpointPresence
  repairs: RepairTracker
  antiSpoof: Pick<AntiSpoofSync, "followRouters">
  /** True while the catalog is the one from the disk. */
  isAdditiveOnly: () => boolean
  onFailed: () => void
}

export class WorkloadRouting {
  readonly #o: WorkloadRoutingOptions
  /** What this process has last written. */
  readonly #written = new Map<NamespacePath, WorkloadRoutes>()
  /** By the id of each network with routes and local endpoints: its routes with their routers, as a text. */
  #routers = new Map<string, string>()

  /** By endpoint: the namespace that a runtime is moving it to. */
  #starting: ReadonlyMap<string, NamespacePath> = new Map()

  constructor(options: WorkloadRoutingOptions) {
    this.#o = options
  }

  /** Call with each batch. It reads only the namespaces whose routes change. */
  applyBatch({ snapshot, changes }: ChangeBatch): void {
    if (this.#isUnused) return
    const { catalog, nodeId, kernel } = this.#o
    const { byNetwork } = catalog.indexOfNode(nodeId)
    const changedNetworks = this.#followRouters()
    const concernsAll = snapshot || changes.some(({ type }) => type === "service")
    const endpoints = [
      ...(concernsAll ? [...this.#routers.keys()] : []).concat(changedNetworks).flatMap((id) => [...byNetwork.get(id)]),
      ...changes.flatMap(({ type, value }) => (type === "endpoint" && value?.nodeId === nodeId ? value : [])),
    ]
    const hasRemoval = changes.some(({ type, value }) => type === "endpoint" && value === null)
    const isShortened = (ns: NamespacePath) => this.#written.get(ns)?.addresses.length !== this.#addressCount(ns)
    const shortened = hasRemoval || snapshot ? kernel.routes.namespaces().filter(isShortened) : []
    this.#write([...namespacesOf(endpoints), ...shortened], "changed")
  }

  /** For the endpoints of an attach. Throws the kernel's refusal, so that the workload does not start without its routes. */
  attached(endpoints: readonly EndpointRecord[]): void {
    if (this.#isUnused) return
    this.#followRouters()
    const wanted = this.#wanted(namespacesOf(endpoints))
    this.#o.kernel.routes.set(wanted, (ns, apply) => {
      apply()
      this.#note(ns, wanted.get(ns)!)
    })
  }

  /** Compares these namespaces, or all, with the kernel. Failures are kept in `repairs`. */
  check(namespaces?: Iterable<NamespacePath>): void {
    if (this.#isUnused) return
    const { catalog, nodeId, kernel } = this.#o
    this.#followRouters()
    this.#write(namespaces ?? [...catalog.indexOfNode(nodeId).namespaces, ...kernel.routes.namespaces()], "all")
  }

  /** Writes the routes of endpoints whose records do not have their namespace yet. Replaces those of the last call. */
  setStarting(starting: ReadonlyMap<string, NamespacePath>): void {
    const before = this.#starting
    this.#starting = starting
    this.check([...before.values(), ...starting.values()])
  }

  /** The routes that are down, of the networks that this node has endpoints on. */
  problems(): Problem[] {
    const { catalog } = this.#o
    return [...this.#routers.keys()].flatMap((id) =>
      [...catalog.routesOf(id)]
        .flatMap((route) => routeProblem(catalog, route) ?? this.#forwardingProblem(route) ?? [])
        .map((problem) => problemOfTenant(problem, catalog.networks.get(id)?.tenant)),
    )
  }

  #forwardingProblem(route: RouteRecord): Problem | undefined {
    const { catalog, nodeId, kernel } = this.#o
    const router = route.via === undefined ? null : routerOf(catalog, route)
    if (router?.nodeId !== nodeId) return undefined
    const off = tryOr([], () => familiesNotForwarded(kernel, router))
    return routerFault(catalog, route, router, off)?.problem
  }

  get #isUnused(): boolean {
    const { catalog, kernel } = this.#o
    return catalog.records("routes").size + kernel.routes.namespaces().length + this.#routers.size === 0
  }

  /** Returns the networks whose routes or routers have changed. */
  #followRouters(): string[] {
    const { catalog, nodeId, antiSpoof } = this.#o
    const { byNetwork } = catalog.indexOfNode(nodeId)
    const before = this.#routers
    this.#routers = new Map()
    for (const route of catalog.records("routes").values()) {
      if (byNetwork.count(route.networkId) === 0) continue
      const router = routerOf(catalog, route)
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
    antiSpoof.followRouters(changed)
    return changed
  }

  #endpointsIn(ns: NamespacePath): EndpointRecord[] {
    const { catalog, nodeId } = this.#o
    const starting = [...this.#starting].flatMap(([id, path]) => (path === ns && catalog.endpoints.get(id)) || [])
    return [...new Set([...catalog.indexOfNode(nodeId).byNamespace.get(ns), ...starting])]
  }

  #addressCount(ns: NamespacePath): number {
    return this.#endpointsIn(ns).reduce((sum, { ip, ip6 }) => sum + Number(!!ip) + Number(!!ip6), 0)
  }

  /** Leaves out the namespaces that neither have nor need routes. */
  #wanted(namespaces: Iterable<NamespacePath>): Map<NamespacePath, WorkloadRoutes | null> {
    const { catalog, kernel, presence } = this.#o
    const routers = new Map<RouteRecord, EndpointRecord | null>()
    const cachedRouter = (route: RouteRecord) => routers.getOrInsertComputed(route, () => routerOf(catalog, route))
    const routed = new Set(kernel.routes.namespaces())
    const wanted = new Map<NamespacePath, WorkloadRoutes | null>()
    for (const ns of new Set(namespaces)) {
      // Each WireGuard client has a table of its own in their relay.
      if (ns === HOST_NAMESPACE || isRelayPath(ns, ["wireguard"])) continue
      const endpoints = this.#endpointsIn(ns)
      const state = workloadRoutes(catalog, endpoints, cachedRouter)
      // The path may lead to another namespace by now.
      if (state && endpoints.some((each) => this.#starting.has(each.id) || presence.hasNamespace(each)))
        wanted.set(ns, state)
      else if (routed.has(ns) && !this.#o.isAdditiveOnly()) wanted.set(ns, null)
    }
    return wanted
  }

  #write(namespaces: Iterable<NamespacePath>, which: "all" | "changed"): void {
    const { kernel, repairs, onFailed } = this.#o
    const wanted = this.#wanted(namespaces)
    const isKnown = (ns: NamespacePath) => Bun.deepEquals(this.#written.get(ns), wanted.get(ns))
    if (which === "changed") for (const ns of wanted.keys()) if (isKnown(ns)) wanted.delete(ns)
    if (wanted.size === 0) return
    repairs.attempt("routes", () =>
      kernel.routes.set(wanted, (ns, apply) => {
        const wasKnown = isKnown(ns)
        this.#written.delete(ns)
        const changes = repairs.attempt(`routes in ${ns}`, apply)
        if (changes === undefined) return onFailed()
        this.#note(ns, wanted.get(ns)!)
        if (wasKnown && changes.length > 0) this.#report(ns, changes)
      }),
    )
  }

  #note(ns: NamespacePath, state: WorkloadRoutes | null): void {
    if (state) this.#written.set(ns, state)
    else this.#written.delete(ns)
  }

  /** A runtime sets up its interfaces after ovl has first written the routes, which is no damage. */
  #report(ns: NamespacePath, changes: readonly string[]): void {
    if (this.#endpointsIn(ns).some(({ owner }) => owner)) return
    const findings = [{ object: `routes in ${ns}`, expected: "as ovl made them", found: "something else" }]
    this.#o.repairs.record({ findings, plan: changes.join("\n") })
  }
}

function namespacesOf(endpoints: readonly EndpointRecord[]): NamespacePath[] {
  return endpoints.flatMap(({ netns }) => netns || [])
}
