/** Moves a workload's egress interface and published ports to another of its endpoints. */
import { asOvlError } from "../../base/errors.ts"
import { KeyedQueue } from "../../base/keyed-queue.ts"
import type { ClusterState, ChangeBatch } from "../../model/cluster-state.ts"
import { kindOf, isOfDockerDriver } from "../../model/endpoints/endpoint-kind.ts"
import { CONTAINER_EGRESS_IFNAME } from "../../model/kernel/dataplane.ts"
import type { EndpointRecord, EndpointRoute } from "../../model/endpoints/endpoint.ts"
import { hasDefaultRoute, isDefaultRoute, isWayOut, routerRoutes } from "../../model/routing/router-routes.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import type { PortMapping } from "../../model/ports/port-mapping.ts"
import { type WorkloadName, workloadKey } from "../../model/workloads/workload-name.ts"
import type { AgentContext } from "../components.ts"
import type { DataPlane } from "../dataplane/dataplane.ts"
import type { EgressAddresses } from "./egress-addresses.ts"
import type { PortReservations } from "./port-reservations.ts"
import type { ClusterStateReplica } from "../cluster-state/replica.ts"

export interface EgressMoverOptions extends Pick<AgentContext, "nodeId" | "cluster" | "log"> {
  replica: ClusterStateReplica
  dataplane: Pick<DataPlane, "attacher" | "interfaces" | "reconciler" | "settled">
}

export interface WantedEgress {
  ifname: string | null
  ports: PortMapping[]
  /** If true, a listener of this host on the ports is not a conflict, because the workload had them a moment ago. */
  areBound?: boolean
  /**
   * The ids of the networks that may have the default route, the preferred one first. If they are left out, any network
   * may.
   */
  order?: readonly string[]
}

type Connection = EndpointRecord & { network: NetworkRecord }

export class EgressMover {
  readonly #queues = new KeyedQueue()
  /**
   * Endpoints of `attach` with a default route, by id. The cluster state no longer has their records when their removal
   * is handled.
   */
  readonly #attachedEgress = new Map<string, EndpointRecord>()

  constructor(
    private readonly deps: EgressMoverOptions,
    private readonly egress: EgressAddresses,
    private readonly ports: PortReservations,
  ) {}

  get #clusterState(): ClusterState {
    return this.deps.replica.clusterState
  }

  /**
   * Call with each batch after the cluster state has applied it: moves the egress of attached namespaces off removed
   * networks and off endpoints that were taken over.
   */
  applyBatch({ snapshot, changes }: ChangeBatch): void {
    const removed = changes.flatMap(({ type, id, value }) => (type === "endpoint" && !value ? id : []))
    for (const id of snapshot ? [...this.#attachedEgress.keys()] : removed) {
      const endpoint = this.#attachedEgress.get(id)
      this.#attachedEgress.delete(id)
      if (!endpoint) continue
      if (this.#clusterState.networks.has(endpoint.networkId) && !this.#clusterState.records("takeovers").has(id))
        continue
      this.passOn(endpoint).catch((error) =>
        this.deps.log.error("cannot move egress off a removed network", {
          endpoint: endpoint.name,
          why: asOvlError(error).message,
        }),
      )
    }
    for (const { type, id, value } of changes)
      if (
        type === "endpoint" &&
        value?.nodeId === this.deps.nodeId &&
        kindOf(value) !== "workload" &&
        hasDefaultRoute(value)
      )
        this.#attachedEgress.set(id, value)
  }

  /** Gives the egress and the ports of a removed endpoint to another endpoint of its workload. */
  async passOn(removed: EndpointRecord): Promise<void> {
    // Docker moves the default route and the ports of its containers itself.
    if (isOfDockerDriver(removed) && removed.egress?.ifname !== CONTAINER_EGRESS_IFNAME) return
    const { workload: name, tenant, networkId, egress, routes = [], ports = [] } = removed
    const network = this.#clusterState.networks.get(networkId)
    const wasRouted = routes.some(
      (route) => isDefaultRoute(route) && (!network || network.routers?.includes(route.via)),
    )
    if (egress || wasRouted)
      await this.restore({ name, tenant }, { ifname: egress?.ifname ?? CONTAINER_EGRESS_IFNAME, ports, areBound: true })
  }

  /**
   * Gives a workload the egress interface `ifname` and the ports that it lacks, or the default route of a `--router`.
   * If `ifname` is null, only an existing egress interface is used. Errors: port_taken, address_not_here, and those of
   * the cluster.
   */
  restore(workload: WorkloadName, wanted: WantedEgress): Promise<void> {
    return this.#queues.run(workloadKey(workload), () => this.#restore(workload, wanted))
  }

  /**
   * Takes the egress interface from a workload. Its published ports stay reserved, and lead nowhere until `restore`.
   * Errors: those of the cluster.
   */
  withhold(workload: WorkloadName): Promise<void> {
    return this.#queues.run(workloadKey(workload), async () => {
      const { cluster, replica, dataplane } = this.deps
      const carrier = this.#ownOf(workload).find((each) => each.egress)
      if (!carrier) return
      const { revision } = await cluster.updateEndpoints([{ id: carrier.id, egress: null }])
      await dataplane.reconciler.applyChangedRecords(replica.waitForRevision(revision))
    })
  }

  async #restore(workload: WorkloadName, { ifname, ports, areBound, order }: WantedEgress): Promise<void> {
    const own = this.#ownOf(workload).flatMap((each): Connection[] => {
      const network = this.#clusterState.networks.get(each.networkId)
      return network ? [{ ...each, network }] : []
    })
    const publisher = own.find((each) => each.ports?.length && !each.egress)
    const first =
      publisher ?? (order?.flatMap((id) => own.filter(({ networkId }) => networkId === id)) ?? own).find(isWayOut)
    const present = own.find(hasDefaultRoute)
    if (ifname !== null && first && (!present || publisher || (order && mustYield(present, first)))) {
      if (present) await this.#removeDefaultRoute(present)
      await this.#addDefaultRoute(first, own, ifname)
      if (publisher) this.deps.dataplane.reconciler.reconcile()
    }
    const carrier = this.#ownOf(workload).find((each) => each.egress)
    if (!carrier || ports.length === 0 || own.some((each) => each.ports?.length)) return
    const reserved = this.ports.reserve(workload, ports, areBound)
    try {
      const { revision } = await this.deps.cluster.updateEndpoints([{ id: carrier.id, ports }])
      await this.deps.replica.waitForRevision(revision)
      this.deps.dataplane.reconciler.reconcile()
      await this.deps.dataplane.settled()
    } finally {
      reserved.release()
    }
  }

  async #removeDefaultRoute(endpoint: EndpointRecord): Promise<void> {
    const { cluster, replica, dataplane } = this.deps
    const { id, routes = [] } = endpoint
    const { revision } = await cluster.updateEndpoints([
      { id, egress: null, routes: routes.filter((route) => !isDefaultRoute(route)) },
    ])
    await dataplane.reconciler.applyChangedRecords(replica.waitForRevision(revision))
    dataplane.interfaces.deleteRoutes(endpoint, routes.filter(isDefaultRoute))
  }

  async #addDefaultRoute(successor: Connection, own: readonly Connection[], ifname: string): Promise<void> {
    const byRouter = routerRoutes(successor)
    if (byRouter.length > 0) return this.#addRoutes(successor, byRouter)
    const ipv6 = this.egress.getsIpv6(
      own.map(({ network }) => network),
      successor.workload,
    )
    await this.egress.reassign([{ id: successor.id, ifname, ipv6 }])
    await this.deps.dataplane.settled()
    const changed = this.#clusterState.endpoints.get(successor.id)
    try {
      if (changed) await this.deps.dataplane.attacher.attach([changed])
    } catch (error) {
      this.deps.log.warn("cannot move egress to another endpoint, will reconcile", { why: asOvlError(error).message })
      this.deps.dataplane.reconciler.reconcile()
    }
  }

  async #addRoutes(endpoint: EndpointRecord, added: readonly EndpointRoute[]): Promise<void> {
    const { cluster, replica, dataplane, log } = this.deps
    const routes = [...(endpoint.routes ?? []), ...added]
    const { revision } = await cluster.updateEndpoints([{ id: endpoint.id, routes }])
    // An interface that is being deleted may still have the default route.
    await dataplane.settled()
    try {
      dataplane.interfaces.addRoutes(endpoint, added)
    } catch (error) {
      // The workload may have set the interface down, or removed its address.
      log.warn("cannot move the default route to a router, will reconcile", { why: asOvlError(error).message })
      return dataplane.reconciler.applyChangedRecords(replica.waitForRevision(revision))
    }
    await replica.waitForRevision(revision)
  }

  #ownOf({ name, tenant }: WorkloadName): EndpointRecord[] {
    return this.#clusterState.endpointsOfWorkloadOn(this.deps.nodeId, name, tenant)
  }
}

/**
 * True if the default route must move from `present` to `first`, a preferred network that has returned. It moves only
 * if a router is involved, as an egress interface is the same on any network, and never away from published ports.
 */
function mustYield(present: Connection, first: Connection): boolean {
  const hasRouter = present.egress === null || routerRoutes(first).length > 0
  return present.id !== first.id && hasRouter && !present.ports?.length
}
