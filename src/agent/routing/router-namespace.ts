/** This node's part in one group of routes: it stands by, or runs their router namespace and keeps it configured. */
import { isShortage } from "../../linux/errno.ts"
import { messageOf } from "../../base/errors.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { routerNamespacePath } from "../../model/endpoints/daemon-namespaces.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { isIn } from "../../model/routing/route-probe.ts"
import {
  type Obstacle,
  type RouteGroup,
  type RouterNamespaceState,
  type TakeoverQuestion,
  trialName,
} from "../../model/routing/router-namespace.ts"
import { routerOn } from "../../model/routing/routers.ts"
import { DEFAULT_DESTINATION } from "../../model/routing/settings.ts"
import { desiredRouterNamespace } from "../../overlay/desired-router-namespace.ts"
import type { AgentContext } from "../components.ts"
import type { Reconciler } from "../dataplane/reconciler.ts"
import type { DataPlane } from "../dataplane/dataplane.ts"
import { emitRepairEvents } from "../events/event-bus.ts"
import { LanLease } from "./lan-lease.ts"
import { RouterPlacement, type RouterPlacementOptions } from "./router-placement.ts"
import type { RouterCapability, RouteObstacles } from "./route-obstacles.ts"
import type { RouteWatchOptions, WatchSource } from "./route-watch.ts"
import { RouterHealth } from "./router-health.ts"

export interface RouterNamespaceOptions extends RouterPlacementOptions, Pick<AgentContext, "events"> {
  dataplane: Pick<DataPlane, "presence"> & { reconciler: Pick<Reconciler, "isDeferred" | "applyChangedRecords"> }
  watching: RouteWatchOptions
}

export class RouterNamespace {
  /** The group of routes. The owner of this object replaces it when the routes change. */
  group: RouteGroup
  readonly health: RouterHealth
  readonly #placement: RouterPlacement
  #capability: RouterCapability = { carried: [], obstacles: [], hostAddresses: [], onLink: [] }
  #written: { endpointId: string; state: RouterNamespaceState } | null = null
  #lease: { endpointId: string; lease: LanLease } | null = null
  #failure: string | null = null
  #isClosed = false

  constructor(
    private readonly deps: RouterNamespaceOptions,
    private readonly host: RouteObstacles,
    group: RouteGroup,
  ) {
    this.group = group
    this.health = new RouterHealth(deps.watching)
    this.#placement = new RouterPlacement(deps)
  }

  /** The router's endpoint on this node, or null while this node stands by. */
  get endpoint(): EndpointRecord | null {
    return routerOn(this.deps.clusterState, this.deps.nodeId, this.group)
  }

  /** Whether the router has no endpoint on this node, and no failed creation is waiting for another attempt. */
  get needsNoNamespace(): boolean {
    return this.endpoint === null && this.#placement.failure === null
  }

  /** The group under the name and the namespace of the endpoint from which this node is probed while it stands by. */
  get trial(): RouteGroup {
    const relay = trialName(this.group.relay, this.deps.nodeId)
    return { ...this.group, relay, ns: routerNamespacePath(this.group.networkId, relay) }
  }

  get needsTrial(): boolean {
    return this.group.device === undefined && this.health.needsTrial && this.endpoint === null && this.#canBeProbed
  }

  /** Returns why this node cannot carry routes of the group. */
  obstacles(): Obstacle[] {
    return [...this.configurationObstacles(), ...this.health.obstacles(this.group)]
  }

  /** Returns the obstacles for the router's node, which looks for a better one. Call `place` afterwards. */
  obstaclesToTakeover(question: TakeoverQuestion): Obstacle[] {
    const known = this.configurationObstacles().filter(({ isPartial }) => !isPartial)
    if (question.routeIds.every((id) => known.some(({ routeId }) => routeId === id))) return this.obstacles()
    this.health.ask(question)
    const why = this.health.whyNoOffer(this.#canBeProbed, question.needsProbes)
    return [...this.obstacles(), ...(why === null ? [] : this.group.routes.map(({ id }) => ({ routeId: id, why })))]
  }

  /** Returns the obstacles that need no probe, as found by the last `observe` and `program`. */
  configurationObstacles(): Obstacle[] {
    const { routes, device } = this.group
    const superseded = this.#lease?.lease.isSuperseded ? `sees another node with the router on ${device}` : null
    const why = this.#placement.failure ?? this.#failure ?? superseded
    if (why !== null) return [...this.#capability.obstacles, ...routes.map(({ id }) => ({ routeId: id, why }))]
    const isRefused = (to: string) => to === DEFAULT_DESTINATION || familyOf(to) === 6
    const withoutIpv6 = (this.#lacksIpv6() ? routes.filter(({ to }) => isRefused(to)) : []).map(({ id, to }) => {
      return { routeId: id, why: "has no IPv6 egress", isPartial: to === DEFAULT_DESTINATION && !!this.endpoint?.ip6 }
    })
    return [...this.#capability.obstacles, ...withoutIpv6]
  }

  /** Reads from the kernel which of the group's routes this host can forward. Never throws. */
  observe(): void {
    try {
      this.#capability = this.host.of(this.group)
    } catch (error) {
      this.deps.log.warn("cannot read the routes of the host", { why: messageOf(error) })
    }
  }

  /**
   * Configures the router namespace if its desired state has changed. If `compares` is set, it also repairs what other
   * programs have changed. Never throws.
   */
  program({ compares = false } = {}): void {
    this.#configure(compares)
    if (this.#isClosed) return
    if (this.endpoint === null && !this.#canBeProbed) this.health.forget()
    this.health.follow(this.#capability.carried, this.#source())
  }

  #configure(compares: boolean): void {
    const { endpoint } = this
    const { dataplane, log } = this.deps
    if (this.#lease && this.#lease.endpointId !== endpoint?.id) this.#closeLease()
    if (endpoint === null) {
      this.#written = null
      // Forget the old failure, which would keep this node from taking the router over later.
      this.#failure = null
      return
    }
    if (dataplane.reconciler.isDeferred || dataplane.presence.isAttaching(endpoint)) return
    try {
      this.#write(endpoint, compares)
      this.#failure = null
    } catch (error) {
      // A router that was set up goes on forwarding while the daemon cannot read or change it.
      if (isShortage(error) && this.#written !== null) return
      const why = `cannot set up the router: ${messageOf(error)}`
      if (why !== this.#failure) log.error("cannot set up the router of a route", { why: messageOf(error) })
      this.#failure = why
      this.#written = null
    }
  }

  /** Creates the router on this node, or gives it up. Throws the cluster's errors. */
  async place(): Promise<void> {
    const needsProbes = this.configurationObstacles().every(({ isPartial }) => isPartial) && this.health.mayBeFiltered
    const findings = { targets: this.health.targets, needsProbes }
    await this.#placement.decide(this.group, () => this.#placementObstacles(), findings)
    if (this.needsTrial && !this.#trialEndpoint) await this.#placement.createTrial(this.trial)
    await this.#gainIpv6()
    this.program()
  }

  /** Stops placing the router and renewing its lease. The router namespace stays in the kernel. */
  close(): void {
    this.#isClosed = true
    this.#placement.close()
    this.health.close()
    this.#closeLease()
  }

  #placementObstacles(): Obstacle[] {
    if (this.endpoint === null) return this.obstacles()
    const probed = this.health.obstacles(this.group)
    return [...this.configurationObstacles(), ...probed]
  }

  get #trialEndpoint(): EndpointRecord | null {
    return routerOn(this.deps.clusterState, this.deps.nodeId, this.trial)
  }

  /**
   * Whether this node can be probed while it stands by. A route with `--device` has no path through the host, so the
   * host itself connects to the servers of `--route-probe`, if it has an address on that LAN.
   */
  get #canBeProbed(): boolean {
    if (this.group.device === undefined) return !this.#placement.hasTrialFailed
    const { carried, hostAddresses } = this.#capability
    const servers = this.deps.watching.routeProbes
    return carried.every(
      (prefix) => !servers.some((each) => isIn(prefix, each)) || hostAddresses.some((to) => isIn(prefix, { to })),
    )
  }

  /** Returns the namespace from which the routes are probed now, if there is one. */
  #source(): WatchSource | null {
    const { endpoint, group, health } = this
    const hasEgress = group.device === undefined
    if (endpoint) {
      const isReady = this.#written?.endpointId === endpoint.id && !this.#lease?.lease.isSuperseded
      return isReady ? { ns: group.ns, egress: hasEgress ? endpoint.egress : null, isRouter: true } : null
    }
    if (!health.needsTrial || !this.#canBeProbed) return null
    if (!hasEgress) return { ns: HOST_NAMESPACE, egress: null, isRouter: false }
    const trial = this.#trialEndpoint
    if (!trial || this.deps.dataplane.presence.isAttaching(trial)) return null
    return { ns: this.trial.ns, egress: trial.egress, isRouter: false }
  }

  #write(endpoint: EndpointRecord, compares: boolean): void {
    const { clusterState, kernel, events } = this.deps
    const carried = this.#lease?.lease.isSuperseded ? [] : this.#capability.carried
    const state = desiredRouterNamespace(clusterState, { ...this.#capability, group: this.group, endpoint, carried })
    const isKnown = Bun.deepEquals(this.#written, { endpointId: endpoint.id, state })
    const written = compares || !isKnown ? kernel.routerNamespaces.ensure(state) : []
    this.#written = { endpointId: endpoint.id, state }
    const findings = (isKnown ? written : []).map((name) => ({
      object: `${name} of router ${endpoint.name}`,
      expected: "as ovl made it",
      found: "missing or changed",
    }))
    emitRepairEvents({ findings, plan: "" }, events)
    if (written.length === 0 || !state.lan) return
    // Reopen the lease's sockets after a link was rewritten: they may belong to a namespace or interface that is gone.
    if (written.some((name) => name.startsWith("link "))) this.#lease?.lease.close()
    this.renew()
  }

  /** Renews the router's lease on its LAN, if it has a lease. Call every few seconds. Never throws. */
  renew(): void {
    const { endpoint } = this
    const lan = this.#written?.state.lan
    if (!endpoint || !lan?.isLeased) return
    const { kernel, clock, log } = this.deps
    const options = { endpoint, device: lan.parent, sockets: kernel.sockets, clock, onSuperseded: () => this.program() }
    this.#lease ??= { endpointId: endpoint.id, lease: new LanLease(options) }
    try {
      this.#lease.lease.renew()
    } catch (error) {
      log.error("cannot renew the lease of a router", { why: messageOf(error) })
    }
  }

  #closeLease(): void {
    this.#lease?.lease.close()
    this.#lease = null
  }

  /**
   * Whether the router needs IPv6 egress and lacks it, because the host routes IPv6 now but did not when the router was
   * created or the daemon started.
   */
  #lacksIpv6(): boolean {
    const needsIpv6 = this.group.device === undefined && this.#capability.carried.some((each) => familyOf(each) === 6)
    return needsIpv6 && this.endpoint !== null && !this.endpoint.egress?.ip6
  }

  async #gainIpv6(): Promise<void> {
    const { kernel, endpoints, dataplane } = this.deps
    if (!this.#lacksIpv6() || kernel.ipv6Facts().missing !== null) return
    const { id, egress } = this.endpoint!
    await dataplane.reconciler.applyChangedRecords(
      endpoints.allocator.egress.reassign([{ id, ifname: egress!.ifname, ipv6: true }]),
    )
  }
}
