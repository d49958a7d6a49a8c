/**
 * Decides whether this node runs the router namespace of a group of routes. Each of the group's nodes decides for
 * itself, and the endpoint's unique name lets only one succeed. The namespace moves when its node fails, or carries
 * fewer routes than another node could. That node is probed first, and the router does not move back afterwards.
 */
import { asOvlError } from "../../base/errors.ts"
import type { EndpointSpec } from "../../cluster/cluster.ts"
import { bareAddresses, type EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { ROUTE_PROGRAM } from "../../model/endpoints/endpoint-kind.ts"
import {
  EGRESS_DEVICE,
  liveNodes,
  type Obstacle,
  OVERLAY_DEVICE,
  type RouteGroup,
  type TakeoverQuestion,
} from "../../model/routing/router-namespace.ts"
import { routerOf } from "../../model/routing/routers.ts"
import { hasIpv6Subnet } from "../../overlay/egress-ipv6.ts"
import type { ClusterStateReplica } from "../cluster-state/replica.ts"
import type { AgentContext } from "../components.ts"
import type { EndpointManager } from "../endpoints/endpoint-manager.ts"
import type { NodeRequests } from "../requests/node-requests.ts"
import type { DaemonNamespaces } from "../namespaces/daemon-namespaces.ts"

/** A node that has failed to create the router namespace is not chosen again for this long. */
const FAILURE_KEPT_MS = 60_000
/**
 * How long an obstacle must last before the router moves to another node, so that a brief link failure moves nothing.
 */
const HANDOVER_AFTER_MS = 1_500

export interface RouterPlacementOptions
  extends Pick<AgentContext, "nodeId" | "clusterState" | "kernel" | "clock" | "log"> {
  replica: Pick<ClusterStateReplica, "holdNetworks">
  endpoints: Pick<EndpointManager, "allocator">
  requests: Pick<NodeRequests, "call">
  daemonNamespaces: DaemonNamespaces
}

/** What the probes of the router's node add to its question for a better node. */
type Findings = Pick<TakeoverQuestion, "targets" | "needsProbes">

export class RouterPlacement {
  /** Ends the subscription to the network's endpoints, which a node that is no server would not receive otherwise. */
  #release: (() => void) | null = null
  /**
   * The router's last known endpoint. Its successor asks for the same addresses, so that the neighbour entries of
   * workloads and of LAN hosts stay right.
   */
  #former: EndpointRecord | null = null
  #failure: { why: string; at: number } | null = null
  /**
   * Since when this node runs the router although it cannot carry all routes. This time and `#failure.at` are
   * monotonic.
   */
  #hinderedSince: number | null = null
  #trialFailedAt = Number.NEGATIVE_INFINITY
  #isClosed = false

  constructor(private readonly deps: RouterPlacementOptions) {}

  /** Why this node could not create the router namespace within the last `FAILURE_KEPT_MS`, or null. */
  get failure(): string | null {
    return this.#failure && this.deps.clock.monotonic() - this.#failure.at < FAILURE_KEPT_MS ? this.#failure.why : null
  }

  /** Whether the endpoint for this node's probes could not be created within the last `FAILURE_KEPT_MS`. */
  get hasTrialFailed(): boolean {
    return this.deps.clock.monotonic() - this.#trialFailedAt < FAILURE_KEPT_MS
  }

  /**
   * Creates the group's router on this node, keeps it, or gives it up. `obstacles` returns why this node cannot carry
   * routes, including `failure`. Throws the cluster's errors while no server answers.
   */
  async decide(group: RouteGroup, obstacles: () => readonly Obstacle[], findings: Findings): Promise<void> {
    const { clusterState, nodeId, replica } = this.deps
    this.#release ??= await replica.holdNetworks([group.networkId])
    if (this.#isClosed) return this.close()
    const router = () => routerOf(clusterState, group.routes[0]!)
    const found = router()
    this.#former = found ?? this.#former
    if (found?.nodeId === nodeId) return this.#keepOrGiveUp(group, found, obstacles(), findings)
    this.#hinderedSince = null
    if (found && clusterState.alive.has(found.nodeId)) return
    const counts = (await this.#countsOfOthers(group)).set(nodeId, countOf(group, obstacles()))
    const best = group.nodeIds.find((id) => counts.get(id) === Math.min(...counts.values()))
    if (best === nodeId && router()?.id === found?.id && !this.#isClosed) await this.#create(group)
  }

  /**
   * Creates the endpoint `trial.relay`, from which this node probes its host while it stands by. It waits until another
   * node runs the router, so that it cannot get the router's address. Throws while no server answers.
   */
  async createTrial(trial: RouteGroup): Promise<void> {
    const { clusterState, clock, log } = this.deps
    const router = routerOf(clusterState, trial.routes[0]!)
    if (this.#isClosed || this.hasTrialFailed || !router || !clusterState.alive.has(router.nodeId)) return
    try {
      await this.#attach(trial, null)
    } catch (error) {
      const { kind, message } = asOvlError(error)
      if (kind === "unavailable") throw error
      log.warn("cannot probe this node as the standby of a route", { why: message })
      this.#trialFailedAt = clock.monotonic()
    }
  }

  close(): void {
    this.#isClosed = true
    this.#release?.()
    this.#release = null
  }

  async #keepOrGiveUp(
    group: RouteGroup,
    endpoint: EndpointRecord,
    obstacles: readonly Obstacle[],
    findings: Findings,
  ): Promise<void> {
    const { clock, endpoints, log } = this.deps
    this.#failure = null
    const count = countOf(group, obstacles)
    this.#hinderedSince = count > 0 ? (this.#hinderedSince ?? clock.monotonic()) : null
    if (this.#hinderedSince === null) return
    const isLasting = clock.monotonic() - this.#hinderedSince >= HANDOVER_AFTER_MS
    const routeIds = obstacles.filter(({ isPartial }) => !isPartial).map(({ routeId }) => routeId)
    // The others are asked at once, so that their probes have a result when the obstacle has lasted long enough.
    const others = await this.#countsOfOthers(group, { relay: group.relay, routeIds, ...findings })
    if (this.#isClosed || !isLasting || !others.values().some((other) => other < count)) return
    log.warn("handing the router of a route over", { endpoint: endpoint.name, why: obstacles[0]!.why })
    await endpoints.allocator.records.remove([endpoint])
  }

  /** Returns the number of routes that each other node cannot carry, by node id, for the nodes that answer. */
  async #countsOfOthers(group: RouteGroup, takeover?: TakeoverQuestion): Promise<Map<string, number>> {
    const { clusterState, nodeId, requests } = this.deps
    const others = liveNodes(clusterState, group).filter((id) => id !== nodeId)
    const params = { networkIds: [group.networkId], revision: clusterState.revision, places: false, takeover }
    const counts = new Map<string, number>()
    for (const [id, result] of await requests.call(others, "routeRelays", params))
      if ("answer" in result) counts.set(id, countOf(group, result.answer.obstacles))
    return counts
  }

  async #create(group: RouteGroup): Promise<void> {
    try {
      await this.#attach(group, this.#former)
      this.#failure = null
    } catch (error) {
      const { kind, code, message } = asOvlError(error)
      const winner = routerOf(this.deps.clusterState, group.routes[0]!)
      if (kind === "unavailable") throw error
      if (winner && this.deps.clusterState.alive.has(winner.nodeId)) return
      const why = `cannot create the router: ${message}`
      if (why !== this.failure) this.deps.log.error("cannot create the router of a route", { why: message })
      this.#failure = { why, at: this.deps.clock.monotonic() }
      // Another endpoint has got the router's former address in the meantime, so the next attempt asks for any address.
      if (!winner && ["address_taken", "mac_taken"].includes(code)) this.#former = null
    }
  }

  async #attach({ ns, networkId, relay }: RouteGroup, former: EndpointRecord | null): Promise<void> {
    const { clusterState, nodeId, kernel, daemonNamespaces } = this.deps
    const { allocator } = this.deps.endpoints
    const network = clusterState.get("networks", networkId)
    const spec: EndpointSpec = {
      networkId,
      nodeId,
      workload: relay,
      name: relay,
      origin: "attach",
      egress: null,
      mac: null,
      ...(former ? { ...bareAddresses(former), takeOver: relay } : { ip: null, ip6: null }),
      ifname: OVERLAY_DEVICE,
      netns: daemonNamespaces.ensure(ns),
      netnsId: kernel.identify(ns),
      owner: { program: ROUTE_PROGRAM, id: relay, ifname: OVERLAY_DEVICE },
    }
    // The router gets egress even on an internal network, or one with its own router: its filter limits what workloads
    // reach.
    const ipv6 = hasIpv6Subnet(network) && kernel.ipv6Facts().missing === null
    await allocator.create([spec], { index: 0, ifname: EGRESS_DEVICE, ipv6 })
  }
}

function countOf({ routes }: RouteGroup, obstacles: readonly Obstacle[]): number {
  return routes.filter(({ id }) => obstacles.some(({ routeId, isPartial }) => routeId === id && !isPartial)).length
}
