/**
 * Connects running workloads to further networks and disconnects them. Works for workloads of `run` and for attached
 * namespaces.
 */
import { OvlError } from "../../base/errors.ts"
import type { ConnectSpec, EndpointRecord } from "../../model/endpoint.ts"
import { isGuest, isHost, isRouteRelay, isWireguardClient } from "../../model/endpoint-kind.ts"
import { endpointOfRoute } from "../../model/routing/routers.ts"
import type { NetworkRecord } from "../../model/network.ts"
import { isDefaultRoute } from "../../model/routes.ts"
import type { WorkloadName } from "../../model/workload-name.ts"
import type { AgentContext } from "../components.ts"
import type { AttachTarget } from "../endpoints/target-namespace.ts"
import type { EndpointManager } from "../endpoints/endpoint-manager.ts"
import type { HostMemberships } from "../endpoints/host-memberships.ts"
import type { SecureContainers } from "../endpoints/secure-containers.ts"
import type { TakenEndpoints } from "../endpoints/taken-endpoints.ts"
import type { WorkloadManager } from "./workload-manager.ts"

export interface NetworkConnectionsOptions extends Pick<AgentContext, "nodeId" | "catalog"> {
  endpoints: Pick<EndpointManager, "connect" | "disconnect">
  workloads: Pick<WorkloadManager, "attachTarget" | "settingsOn" | "updateNetworks" | "forgetLostNetwork">
  hostMemberships: Pick<HostMemberships, "attach">
  secureContainers: Pick<SecureContainers, "release">
  taken: Pick<TakenEndpoints, "dismiss">
}

export class NetworkConnections {
  readonly #o: NetworkConnectionsOptions

  constructor(options: NetworkConnectionsOptions) {
    this.#o = options
  }

  /**
   * The workload is one of the network's tenant. `admitHost` throws unless the caller may attach the host itself.
   * Errors: workload_not_found, workload_exited, workload_elsewhere, already_connected (conflict), and those of an attach.
   */
  async connect(network: NetworkRecord, spec: ConnectSpec, admitHost: () => void): Promise<EndpointRecord> {
    const { workload: name, ...options } = spec
    const workload = { name, tenant: network.tenant }
    const own = this.#endpointsOf(workload)
    if (own.some(isRouteRelay)) throw endpointOfRoute(own[0]!)
    if (own.some(isGuest)) throw guestHasOneNetwork(name, network)
    if (own.some(isWireguardClient)) throw clientHasOneNetwork(name, network)
    if (own.some(isHost)) {
      admitHost()
      return this.#o.hostMemberships.attach({ ...options, network: network.id, name: own[0]!.workload, host: true })
    }
    const target = this.#o.workloads.attachTarget(workload) ?? attachTargetOf(own)
    if (target === null) throw this.#notHere(workload)
    const described = this.#o.workloads.settingsOn(workload, network)
    const endpoint = await this.#o.endpoints.connect(target, { ...described, ...options, network: network.id })
    await this.#o.workloads.updateNetworks(workload, { ...options, networkId: network.id })
    return endpoint
  }

  /**
   * Also ends the tie of a disconnected workload or container to a secure network of that name, and the warning about
   * an endpoint that was taken over. Errors: workload_not_found, not_connected (not_found), ports_published (conflict).
   */
  async disconnect(network: NetworkRecord, name: string): Promise<void> {
    const workload = { name, tenant: network.tenant }
    const own = this.#endpointsOf(workload)
    if (own.some(isRouteRelay)) throw endpointOfRoute(own[0]!)
    const endpoint = own.find((each) => each.networkId === network.id)
    const { workloads, secureContainers } = this.#o
    if (!endpoint && this.#o.taken.dismiss(name, network.id)) return workloads.updateNetworks(workload)
    if (!endpoint && workloads.forgetLostNetwork(workload, network.name)) return
    if (!endpoint && secureContainers.release(network, name)) return
    if (own.length === 0 && workloads.attachTarget(workload) === null) throw this.#notHere(workload)
    if (!endpoint) throw notConnected(name, network)
    if (endpoint.ports?.length) throw portsPublished(name, network)
    // A default route of `--route` is not passed on, also if it leads to the network's router.
    const isOwnDefault = workloads.settingsOn(workload, network).routes?.some(isDefaultRoute)
    try {
      await this.#o.endpoints.disconnect(isOwnDefault ? { ...endpoint, routes: [] } : endpoint)
    } finally {
      // The endpoint may be gone even if moving its egress failed.
      await this.#o.workloads.updateNetworks(workload)
    }
  }

  #endpointsOf({ name, tenant }: WorkloadName): EndpointRecord[] {
    return this.#o.catalog.endpointsOfWorkloadOn(this.#o.nodeId, name, tenant)
  }

  #notHere({ name: workload, tenant }: WorkloadName): OvlError {
    const [remote] = this.#o.catalog.endpointsOfWorkload(workload, tenant)
    if (remote) {
      const node = this.#o.catalog.nameOf("nodes", remote.nodeId)
      return new OvlError("workload_elsewhere", `workload ${workload}: it is on node ${node}`, {
        hint: "run the command on that node",
      })
    }
    return new OvlError("workload_not_found", `no workload ${workload} on this node`, {
      hint: "`ovl ps` lists workloads of `ovl run`, `ovl endpoint ls` attached ones too",
    })
  }
}

function attachTargetOf(own: readonly EndpointRecord[]): AttachTarget | null {
  const first = own.find((each) => each.netns !== null)
  return first ? { workload: first.workload, netns: first.netns!, origin: first.origin, endpoint: first } : null
}

function guestHasOneNetwork(workload: string, network: NetworkRecord): OvlError {
  return new OvlError("guest_has_one_network", `cannot connect ${workload}: a tap device is on one network`, {
    hint: `give the guest a second device: \`ovl attach --network ${network.name} --tap IFNAME --name ${workload}\``,
  })
}

function clientHasOneNetwork(workload: string, network: NetworkRecord): OvlError {
  return new OvlError("guest_has_one_network", `cannot connect ${workload}: a WireGuard client is on one network`, {
    hint: `give the device a second tunnel: \`ovl attach --network ${network.name} --wireguard ${workload}-2\``,
  })
}

function notConnected(workload: string, network: NetworkRecord): OvlError {
  return new OvlError("not_connected", `workload ${workload}: not on network ${network.name}`, {
    hint: "`ovl endpoint ls` lists the endpoints of each network",
  })
}

function portsPublished(workload: string, network: NetworkRecord): OvlError {
  return new OvlError("ports_published", `workload ${workload}: its published ports use network ${network.name}`, {
    hint: "run it again without -p, or on other networks",
  })
}
