/** Assigns addresses on this node's egress bridge, and reassigns them when the bridge gets another subnet. */
import { asOvlError, OvlError } from "../../base/errors.ts"
import { ENDPOINTS_PER_CALL_MAX } from "../../base/limits.ts"
import { daemonAction } from "../../linux/host/installed-service.ts"
import { bareIp, subnetOfInterface, formatSubnet } from "../../model/addresses/ip.ts"
import { endpointsOfKind } from "../../model/endpoints/endpoint-kind.ts"
import type { Egress, EndpointRecord } from "../../model/endpoints/endpoint.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { workloadKey, workloadOf } from "../../model/workloads/workload-name.ts"
import { nextEgressAddress } from "../../overlay/egress-ipv4.ts"
import { isIpv6Text } from "../../overlay/operations.ts"
import { egressIpv6For, hasIpv6Subnet } from "../../overlay/egress-ipv6.ts"
import type { AgentContext } from "../components.ts"
import type { DataPlane } from "../dataplane/dataplane.ts"
import { ipv6Hint } from "../dataplane/egress-problems.ts"
import type { ClusterStateReplica } from "../cluster-state/replica.ts"
import type { UnreportedEndpoints } from "../cluster-state/unreported-endpoints.ts"

export interface EgressAddressesOptions extends Pick<AgentContext, "nodeId" | "cluster" | "kernel" | "log"> {
  replica: ClusterStateReplica
  dataplane: Pick<DataPlane, "egress" | "interfaces" | "reconciler" | "settled">
  unreported: Pick<UnreportedEndpoints, "has" | "put">
}

export class EgressAddresses {
  readonly #reserved = new Set<string>()
  #last: string | null = null

  constructor(private readonly deps: EgressAddressesOptions) {}

  /** Reserves the next free address, with `ipv6` also an IPv6 address, until `release`. Errors: egress_exhausted. */
  reserve(ifname: string, ipv6: boolean): Egress {
    const { egress } = this.deps.dataplane
    const bridge = egress.address()
    const { byEgressAddress } = this.deps.replica.clusterState.indexOfNode(this.deps.nodeId)
    const isTaken = (address: string) => this.#reserved.has(address) || byEgressAddress.count(address) > 0
    const ip = nextEgressAddress(bridge, this.#last, { has: isTaken })
    const assigned: Egress = { ifname, ip, gateway: bareIp(bridge), ...this.#ipv6(ip, ipv6) }
    this.#reserved.add(ip)
    this.#last = ip
    return assigned
  }

  #ipv6(ip: string, wanted: boolean): Pick<Egress, "ip6" | "gateway6"> {
    if (!wanted) return { ip6: null, gateway6: null }
    const bridge = this.deps.dataplane.egress.ipv6Address()
    return { ip6: egressIpv6For(ip, bridge), gateway6: bareIp(bridge) }
  }

  /**
   * True if endpoints on these networks get IPv6 egress. On a host without IPv6 they go without, unless a network has
   * only IPv6. Errors: `no_ipv6_egress` (conflict).
   */
  getsIpv6(networks: readonly NetworkRecord[], endpoint: string): boolean {
    const outside = networks.filter((network) => !network.internal && hasIpv6Subnet(network))
    if (outside.length === 0) return false
    const { missing } = this.deps.kernel.ipv6Facts()
    if (missing === null) return true
    const ipv6Only = outside.find(({ subnets }) => subnets.every(({ subnet }) => isIpv6Text(subnet)))
    if (ipv6Only)
      throw new OvlError(
        "no_ipv6_egress",
        `cannot give ${endpoint} IPv6 egress, and network ${ipv6Only.name} has no IPv4: ${missing}`,
        {
          hint: `${ipv6Hint(daemonAction("restart"))}; or attach with --no-egress, or create the network with --internal`,
        },
      )
    this.deps.log.warn("no IPv6 egress", { endpoint: endpoint, why: missing })
    return false
  }

  /** Ends the reservation of an address. Call it when the address is in an endpoint's record, or is not needed. */
  release(egress: Egress): void {
    this.#reserved.delete(egress.ip)
  }

  /**
   * Picks addresses on this node's egress bridge for the endpoints, and stores them in their records. An endpoint keeps
   * its IPv4 address if the bridge's address is unchanged. Errors: those of `reserve` and of the cluster.
   */
  async reassign(endpoints: readonly { id: string; ifname: string; ipv6: boolean }[]): Promise<void> {
    const updates: { id: string; egress: Egress }[] = []
    try {
      for (const { id, ifname, ipv6 } of endpoints) {
        // Keep the IPv4 egress address if its gateway is still the bridge's, so that open connections survive.
        const former = this.deps.replica.clusterState.endpoints.get(id)?.egress
        const stays = former && former.gateway === bareIp(this.deps.dataplane.egress.address())
        updates.push({ id, egress: stays ? { ...former, ...this.#ipv6(former.ip, ipv6) } : this.reserve(ifname, ipv6) })
      }
      await this.reportSubnet(updates[0]?.egress ?? null)
      await this.#record(updates)
    } finally {
      for (const { egress } of updates) this.release(egress)
    }
  }

  /**
   * Adds IPv6 to the egress interface that one of a container's endpoints has, if its further network gives IPv6
   * egress. A runtime connects networks one at a time, and Podman in no fixed order. A failure is only logged.
   */
  async extendToIpv6(endpoints: readonly EndpointRecord[], further: NetworkRecord): Promise<void> {
    const { dataplane, log } = this.deps
    const carrier = endpoints.find(({ egress }) => egress && !egress.ip6)
    if (!carrier) return
    const { id, name, egress } = carrier
    try {
      if (!this.getsIpv6([further], name)) return
      await dataplane.reconciler.applyChangedRecords(this.reassign([{ id, ifname: egress!.ifname, ipv6: true }]))
      dataplane.interfaces.addEgressIpv6(id)
    } catch (error) {
      log.warn("no IPv6 egress", { endpoint: name, why: asOvlError(error).message })
    }
  }

  async #record(updates: readonly { id: string; egress: Egress }[]): Promise<void> {
    const { cluster, replica, unreported } = this.deps
    const { known = [], waiting = [] } = Object.groupBy(updates, ({ id }) => (unreported.has(id) ? "waiting" : "known"))
    // An endpoint that no server knows yet is changed here, or its later report would bring the former address back.
    for (const { id, egress } of waiting) unreported.put({ ...replica.clusterState.endpoints.get(id)!, egress })
    for (let start = 0; start < known.length; start += ENDPOINTS_PER_CALL_MAX) {
      const { revision } = await cluster.updateEndpoints(known.slice(start, start + ENDPOINTS_PER_CALL_MAX))
      await replica.waitForRevision(revision)
    }
  }

  /**
   * Assigns new egress addresses if the egress bridge had to take another subnet because the old one is now taken, and
   * to endpoints that gained or lost IPv6 egress. Call after a start or a connect.
   */
  async renumber(): Promise<void> {
    const withEgress = this.#own().filter((each) => each.egress !== null)
    if (withEgress.length === 0) return
    const gateway = bareIp(this.deps.dataplane.egress.address())
    const wanted = this.#endpointsWithIpv6(withEgress)
    const gateway6 = wanted.size > 0 ? bareIp(this.deps.dataplane.egress.ipv6Address()) : null
    const moved = withEgress.filter(
      ({ id, egress }) =>
        egress?.gateway !== gateway || (egress.gateway6 ?? null) !== (wanted.has(id) ? gateway6 : null),
    )
    if (moved.length === 0) return
    await this.reassign(moved.map(({ id, egress }) => ({ id, ifname: egress!.ifname, ipv6: wanted.has(id) })))
    this.deps.dataplane.reconciler.reconcile()
    await this.deps.dataplane.settled()
    for (const { id, egress } of moved)
      if (wanted.has(id) && !egress!.ip6) this.deps.dataplane.interfaces.addEgressIpv6(id)
  }

  /**
   * Returns the ids of the endpoints that should have IPv6 egress. Attached namespaces are left as they are: their
   * owner may have added an IPv6 route.
   */
  #endpointsWithIpv6(endpoints: readonly EndpointRecord[]): Set<string> {
    const { kernel, replica } = this.deps
    const workloads = new Set<string>()
    for (const endpoint of endpointsOfKind(this.#own(), "workload")) {
      const network = replica.clusterState.networks.get(endpoint.networkId)
      if (network && !network.internal && hasIpv6Subnet(network)) workloads.add(workloadKey(workloadOf(endpoint)))
    }
    const candidates = endpoints.filter((each) => each.egress?.ip6 || workloads.has(workloadKey(workloadOf(each))))
    if (candidates.length === 0 || kernel.ipv6Facts().missing !== null) return new Set()
    return new Set(candidates.map(({ id }) => id))
  }

  /** Reports this node's egress subnet to the cluster, which keeps new networks off that subnet. */
  async reportSubnet(egress: Pick<Egress, "ip"> | null): Promise<void> {
    const { cluster, replica, nodeId } = this.deps
    if (!egress) return
    const egressSubnet = formatSubnet(subnetOfInterface(egress.ip))
    if (replica.clusterState.nodes.get(nodeId)?.egressSubnet === egressSubnet) return
    await cluster.updateNode({ id: nodeId, facts: { egressSubnet } })
  }

  #own(): EndpointRecord[] {
    return this.deps.replica.clusterState.endpointsOfNode(this.deps.nodeId)
  }
}
