/**
 * Connects running workloads to further networks and disconnects them. Works for workloads of `run` and for attached
 * namespaces.
 */
import { OvlError, tryOr } from "../../base/errors.ts"
import { bareAddressesOf, type ConnectSpec, type EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { isGuest, isHost, isRouterEndpoint, isWireguardClient } from "../../model/endpoints/endpoint-kind.ts"
import { endpointOfRoute } from "../../model/routing/routers.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { bareIp, canonicalIp } from "../../model/addresses/ip.ts"
import { hasDefaultRoute, isDefaultRoute, routesOn } from "../../model/routing/router-routes.ts"
import type { WorkloadName } from "../../model/workloads/workload-name.ts"
import type { AgentContext } from "../components.ts"
import type { ContainerAttach } from "../endpoints/endpoint-creator.ts"
import type { EndpointManager } from "../endpoints/endpoint-manager.ts"
import type { HostAttachments } from "../endpoints/host-attachments.ts"
import type { LostAttachments } from "../endpoints/lost-attachments.ts"
import type { SecureContainers } from "../endpoints/secure-containers.ts"
import type { TakenEndpoints } from "../endpoints/taken-endpoints.ts"
import type { AttachTarget } from "../endpoints/target-namespace.ts"
import { insideOf } from "./network-addresses.ts"
import { hasOwnDefaultRoute, isNamed, lostSecureNetworks } from "./network-references.ts"
import type { WorkloadRecord } from "./record.ts"
import type { WorkloadManager } from "./workload-manager.ts"
import type { WorkloadNetworks } from "./workload-networks.ts"

export interface NetworkConnectionsOptions extends Pick<AgentContext, "nodeId" | "clusterState"> {
  endpoints: Pick<EndpointManager, "connect" | "disconnect">
  workloads: Pick<WorkloadManager, "changeNetworks">
  networks: Pick<WorkloadNetworks, "accept" | "describe" | "forget" | "requireSavable">
  hostAttachments: Pick<HostAttachments, "attach">
  secureContainers: Pick<SecureContainers, "release">
  taken: Pick<TakenEndpoints, "dismiss">
  lostAttachments: Pick<LostAttachments, "dismiss">
}

type InterfaceOptions = Omit<ConnectSpec, "workload">

export class NetworkConnections {
  constructor(private readonly deps: NetworkConnectionsOptions) {}

  /**
   * Connects a workload of the network's tenant to the network. `admitHost` throws unless the caller may attach the
   * host itself. Errors: workload_not_found, workload_exited, workload_elsewhere, already_connected (conflict), and
   * those of an attach.
   */
  async connect(network: NetworkRecord, spec: ConnectSpec, admitHost: () => void): Promise<EndpointRecord> {
    const { workload: name, ...options } = spec
    const workload = { name, tenant: network.tenant }
    const own = this.#endpointsOf(workload)
    if (own.some(isRouterEndpoint)) throw endpointOfRoute(own[0]!)
    if (own.some(isGuest)) throw guestHasOneNetwork(name, network)
    if (own.some(isWireguardClient)) throw clientHasOneNetwork(name, network)
    if (own.some(isHost)) {
      admitHost()
      return this.deps.hostAttachments.attach({ ...options, network: network.id, name: own[0]!.workload, host: true })
    }
    return this.deps.workloads.changeNetworks(workload, async (record) => {
      if (record) return this.#connectWorkload(record, network, options)
      const target = attachTargetOf(own)
      if (target === null) throw this.#notHere(workload)
      return this.deps.endpoints.connect(target, { ...options, network: network.id })
    })
  }

  /**
   * Connects a workload of `run` to the network. A script may do so after a removed network was created again; that
   * succeeds even if the workload has already rejoined by itself.
   */
  async #connectWorkload(record: WorkloadRecord, network: NetworkRecord, options: InterfaceOptions) {
    const { networks, endpoints } = this.deps
    if (record.status === "exited") throw hasExited(record)
    networks.requireSavable(record)
    const isNew = !record.networks.some((each) => each.id === network.id || isNamed(each, network.name))
    const isPlain = Object.values(options).every((value) => value === undefined)
    const isAccepted = isPlain && (await networks.accept(record, network))
    const present = this.#endpointsOf(record).find(({ networkId }) => networkId === network.id)
    if (present && isAccepted) return present
    const rejoined = record.networks.some((each) => each.id === network.id && each.rejoined) ? present : undefined
    let endpoint = rejoined && hasOptions(rejoined, options) ? rejoined : undefined
    if (!endpoint) {
      if (rejoined) await this.#remove(record, network, rejoined)
      const target: AttachTarget = { workload: record.name, netns: record.netns, origin: "run" }
      endpoint = await endpoints.connect(target, {
        ...this.#settingsOn(record, network),
        ...options,
        network: network.id,
      })
    }
    const egress = options.egress ?? (endpoint === rejoined ? egressOptionOf(record, network) : undefined)
    try {
      networks.describe(record, { ...options, egress, networkId: network.id })
    } catch (error) {
      if (isNew) await this.#takeBack(record, network, endpoint)
      throw error
    }
    return endpoint
  }

  /** Ends a connection that could not be saved, and that the next boot would therefore not know. */
  async #takeBack(record: WorkloadRecord, network: NetworkRecord, endpoint: EndpointRecord): Promise<void> {
    const { networks } = this.deps
    // Both calls change the record in memory and in the run directory before the data directory refuses them.
    tryOr(false, () => networks.forget(record, network.name))
    await this.#remove(record, network, endpoint)
    tryOr(undefined, () => networks.describe(record))
  }

  /**
   * What an explicit connect takes from the workload's description: its aliases, labels and routes, no second default
   * route, and on the successor of a secure network the requested addresses that the network has.
   */
  #settingsOn(record: WorkloadRecord, network: NetworkRecord): Partial<ContainerAttach> {
    const lost = lostSecureNetworks(record, this.deps.clusterState).find((each) => isNamed(each, network.name))
    // The kernel may lack the route: its network is missing, or a router has deleted it.
    const hasDefault = hasOwnDefaultRoute(record) || this.#endpointsOf(record).some(hasDefaultRoute)
    const routes = routesOn(network, [network], record.routes ?? [])
    const described = { aliases: record.aliases, labels: record.labels, routes, ...(hasDefault && { egress: false }) }
    if (!lost) return described
    const { ip, ip6, mac } = lost.requested
    const inside = (address: string | null) => insideOf(network, address) ?? undefined
    return { ...described, ip: inside(ip), ip6: inside(ip6), mac: mac ?? undefined }
  }

  /**
   * Removes the workload's endpoint on the network. Without an endpoint, it ends the workload's wait for the network,
   * the tie of a container to a secure network of that name, and the warnings about a lost endpoint. Errors:
   * workload_not_found, not_connected (not_found), ports_published (conflict), and those of the data directory.
   */
  disconnect(network: NetworkRecord, name: string): Promise<void> {
    const workload = { name, tenant: network.tenant }
    const { networks, taken, secureContainers } = this.deps
    return this.deps.workloads.changeNetworks(workload, async (record) => {
      const own = this.#endpointsOf(workload)
      if (own.some(isRouterEndpoint)) throw endpointOfRoute(own[0]!)
      const endpoint = own.find((each) => each.networkId === network.id)
      if (!endpoint) {
        const hasEnded = [
          taken.dismiss(name, network.id),
          secureContainers.release(network, name),
          this.#forget(workload, record, network.name),
        ]
        if (hasEnded.includes(true)) return
        if (own.length === 0 && record?.status === "exited") throw hasExited(record)
        throw own.length === 0 && !record ? this.#notHere(workload) : notConnected(name, network)
      }
      if (endpoint.ports?.length) throw portsPublished(name, network)
      try {
        // The workload's record changes first: after a crash, the workload must not join the network again.
        if (record) networks.forget(record, network.name)
        await this.#remove(record, network, endpoint)
      } finally {
        // The endpoint may be gone even if moving its egress failed.
        if (record) networks.describe(record)
      }
    })
  }

  /**
   * Disconnects from a network that no longer exists. Resolves with false if the workload has not lost such a network.
   */
  disconnectRemoved(network: string, workload: WorkloadName): Promise<boolean> {
    return this.deps.workloads.changeNetworks(workload, async (record) => this.#forget(workload, record, network))
  }

  #forget(workload: WorkloadName, record: WorkloadRecord | undefined, network: string): boolean {
    const wasReported = this.deps.lostAttachments.dismiss(workload, network)
    return (record !== undefined && this.deps.networks.forget(record, network)) || wasReported
  }

  #remove(record: WorkloadRecord | undefined, network: NetworkRecord, endpoint: EndpointRecord): Promise<void> {
    // A default route of `--route` is not passed on, also if it leads to the network's router.
    const isOwnDefault = routesOn(network, [network], record?.routes ?? []).some(isDefaultRoute)
    return this.deps.endpoints.disconnect(isOwnDefault ? { ...endpoint, routes: [] } : endpoint)
  }

  #endpointsOf({ name, tenant }: WorkloadName): EndpointRecord[] {
    return this.deps.clusterState.endpointsOfWorkloadOn(this.deps.nodeId, name, tenant)
  }

  #notHere({ name: workload, tenant }: WorkloadName): OvlError {
    const [remote] = this.deps.clusterState.endpointsOfWorkload(workload, tenant)
    if (remote) {
      const node = this.deps.clusterState.nameOf("nodes", remote.nodeId)
      return new OvlError("workload_elsewhere", `workload ${workload}: it is on node ${node}`, {
        hint: "run the command on that node",
      })
    }
    return new OvlError("workload_not_found", `no workload ${workload} on this node`, {
      hint: "`ovl ps` lists workloads of `ovl run`, `ovl endpoint ls` attached ones too; for a Docker container, use `docker` in place of `ovl`",
    })
  }
}

/** True if the endpoint is what a connect with these options would create. */
function hasOptions(endpoint: EndpointRecord, { ip, ip6, mac, ifname, egress }: InterfaceOptions): boolean {
  const own = bareAddressesOf(endpoint)
  return (
    [ip, ip6].every((address) => address === undefined || own.includes(canonicalIp(bareIp(address)) ?? "")) &&
    (mac === undefined || mac.toLowerCase() === endpoint.mac) &&
    (ifname === undefined || ifname === endpoint.ifname) &&
    (egress === undefined || egress === (endpoint.egress !== null))
  )
}

function egressOptionOf({ networks }: WorkloadRecord, { id }: NetworkRecord): boolean | undefined {
  return networks.find((each) => each.id === id)?.egress
}

function hasExited({ name }: WorkloadRecord): OvlError {
  return new OvlError("workload_exited", `workload ${name}: it has exited`)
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
