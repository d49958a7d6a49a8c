/**
 * Computes the host's firewall rules from the cluster state. Their inputs have a key that is cheap to compute, so that
 * a change of the cluster state that does not touch the rules costs almost nothing.
 */
import { DOCKER_GATEWAY_BRIDGE } from "../../model/kernel/edge.ts"
import type { HostFacts } from "../../model/kernel/observed.ts"
import type { Vpn } from "../../model/routing/vpn.ts"
import { formatSubnet, subnetOfInterface } from "../../model/addresses/ip.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import type { FirewallState, PolicyDefault, PublishedPort, RouterInput } from "../../model/kernel/firewall.ts"
import { addressingOf, mayBePlain } from "../../model/tunnel/paths.ts"
import { nodeUsesTunnel } from "../../model/tunnel/usage.ts"
import type { ServicePortsState } from "../../model/services/ports.ts"
import { publishedPorts } from "../../overlay/desired-egress.ts"
import { routerInputs } from "../../overlay/desired-router-namespace.ts"
import { desiredFirewall, formerOwners, hostMembers, withServicePorts } from "../../overlay/desired-rules.ts"
import { wireguardPorts } from "../../overlay/desired-wireguard.ts"
import { egressSources, forwardingDevices } from "../../overlay/egress-ipv4.ts"
import { egressIpv6Rules } from "../../overlay/egress-ipv6.ts"
import { FAMILIES } from "../../packets/fields.ts"
import type { AgentContext } from "../components.ts"
import type { GatewayBridge } from "./containers/gateway-bridge.ts"
import type { EgressBridge } from "./egress-bridge.ts"
import type { ServicePorts } from "./services/service-ports.ts"
import { routesAtGateway } from "../../model/networks/single-interface.ts"

/** The kinds of links that the firewall rules have to cover. */
export interface FirewallNeeds {
  networks: boolean
  egress: boolean
  /** True if the rules have to cover an egress bridge with IPv6, whether or not it exists. */
  ipv6Egress?: boolean
  /** The VNIs of the networks that are in the kernel but not in the saved cluster state, until a server has answered. */
  unknownVnis?: readonly number[]
  /** True if the kernel has a tunnel, which the saved cluster state may lack, until a server has answered. */
  tunnel?: boolean
}

export interface FirewallInputsOptions extends Pick<AgentContext, "nodeId" | "clusterState" | "kernel"> {
  egress: EgressBridge
  gatewayBridge: Pick<GatewayBridge, "families">
  ports: Pick<ServicePorts, "state" | "version" | "transitIds">
  /** The ids of the routes for whose destination the host has had a route of its own. */
  ownRoutes: ReadonlySet<string>
  /** Remembers the prefixes of side routes, and returns all those remembered that still contain one of the peers. */
  keepSidePrefixes: (found: readonly string[], peers: readonly string[]) => readonly string[]
}

/** The inputs from which the firewall rules are computed, as they were at one moment. */
export interface Inputs {
  needs: FirewallNeeds
  /** Returns true if the rules filter the VXLAN packets of this network. */
  coversNetwork: (networkId: string) => boolean
  /** The addresses of the egress bridge as a text, which is empty without a bridge. */
  bridge: string
  /** The published ports of workloads. */
  ports: readonly PublishedPort[]
  servicePorts: ServicePortsState | null
  /** The VNI of each network in the VXLAN filter, by the network's id. The map is the same object until it changes. */
  vnis: ReadonlyMap<string, number>
  /** A text that changes whenever an input other than `ports` and `vnis` does. */
  key: string
}

/** The inputs that the firewall rules take from the cluster's nodes and networks. */
interface ClusterInputs {
  version: number
  text: string
  /** A number that changes whenever `text` does. */
  generation: number
  usesTunnel: boolean
  /** The VNI of each network, by the network's id. */
  vnis: ReadonlyMap<string, number>
}

export const NO_PORTS: readonly PublishedPort[] = []
const NO_VNIS: Inputs["vnis"] = new Map()

export class FirewallInputs {
  #cluster: ClusterInputs | null = null
  #published: { publishers: EndpointRecord[]; ports: readonly PublishedPort[] } = { publishers: [], ports: NO_PORTS }
  /** The devices of other programs that rely on ovl's IPv6 forwarding, as `readForeignDevices` has last found them. */
  #foreignDevices: readonly string[] = []
  /** The default routes of VPNs that routers must avoid, as `readForeignDevices` has last found them. */
  #policyDefaults: PolicyDefault[] = []
  /** The VPNs that have taken the default route, as `readForeignDevices` has last found them. */
  #vpns: Vpn[] = []
  #sideRoutes: FirewallState["sideRoutes"]

  constructor(private readonly deps: FirewallInputsOptions) {}

  /**
   * Reads which devices of other programs rely on ovl's IPv6 forwarding, and which belong to VPNs. Returns true if they
   * have changed. Call this when the host's devices, addresses or routes may have changed.
   */
  readForeignDevices(): boolean {
    const before = [this.#foreignDevices, this.#policyDefaults, this.#vpns, this.#sideRoutes]
    this.#foreignDevices = this.deps.kernel.foreignIpv6Devices()
    this.#policyDefaults = this.#readRouterInputs().flatMap(({ policyDefault }) => policyDefault ?? [])
    this.#vpns = FAMILIES.flatMap((family) => this.deps.kernel.vpn(family) ?? [])
    this.#sideRoutes = this.#readSideRoutes()
    return !Bun.deepEquals(before, [this.#foreignDevices, this.#policyDefaults, this.#vpns, this.#sideRoutes])
  }

  /** Returns the present inputs of rules that cover all of these needs. */
  current(all: readonly FirewallNeeds[]): Inputs {
    const { state: servicePorts, version, transitIds } = this.deps.ports
    const ipv6Egress = all.some((needs) => needs.ipv6Egress)
    const networks = servicePorts !== null || all.some((needs) => needs.networks)
    const egress = servicePorts !== null || ipv6Egress || all.some((needs) => needs.egress)
    const unknownVnis = all.flatMap((needs) => needs.unknownVnis ?? [])
    const { generation, usesTunnel, vnis } = this.#clusterInputs()
    const tunnel = usesTunnel || all.some((needs) => needs.tunnel)
    const needs = { networks, egress, ipv6Egress, unknownVnis, tunnel }
    const bridge = this.bridgeOf(needs)
    const cluster = networks ? [generation, unknownVnis, tunnel] : tunnel
    const key = JSON.stringify([
      networks,
      cluster,
      bridge,
      this.#foreignDevices,
      this.#featureRules(needs),
      this.#hasContainers(),
      version,
    ])
    const coversNetwork = (id: string) => networks && (vnis.has(id) || (servicePorts !== null && transitIds.has(id)))
    const ports = egress ? this.publishedPorts() : NO_PORTS
    return { needs, coversNetwork, bridge, ports, servicePorts, vnis: networks ? vnis : NO_VNIS, key }
  }

  /** Returns true if both inputs have the same VNI for each network that has an endpoint on this node. */
  haveSameLocalVnis(a: Inputs, b: Inputs): boolean {
    if (a.vnis === b.vnis) return true
    const { byNetwork } = this.deps.clusterState.indexOfNode(this.deps.nodeId)
    return Iterator.from(byNetwork.keys()).every((id) => a.vnis.get(id) === b.vnis.get(id))
  }

  /** Returns the addresses of the egress bridge. Until the bridge exists, a new route of the host can change them. */
  bridgeOf(needs: FirewallNeeds): string {
    return needs.egress ? `${this.deps.egress.address()} ${this.#ipv6Address(needs)}` : ""
  }

  /** Returns the published ports of this node's workloads. The list is the same object while their records are. */
  publishedPorts(): readonly PublishedPort[] {
    const { clusterState, nodeId } = this.deps
    const before = this.#published.publishers
    const publishers = [...clusterState.indexOfNode(nodeId).publishers.values()]
    if (publishers.length !== before.length || publishers.some((publisher, at) => publisher !== before[at]))
      this.#published = { publishers, ports: publishedPorts(clusterState, nodeId) }
    return this.#published.ports
  }

  /** Computes the rules for these inputs, for which it reads the host's devices and routes. */
  rulesFor({ needs, ports, servicePorts }: Inputs): FirewallState {
    const { clusterState, nodeId, kernel, egress } = this.deps
    const facts = kernel.hostFacts()
    const address = needs.egress ? this.#ipv6Address(needs) : null
    const ipv6 =
      address === null
        ? null
        : { ...egressIpv6Rules(address, kernel.ipv6Facts(), facts), unguarded: this.#foreignDevices }
    const self = clusterState.nodes.get(nodeId)
    const nodeAddress = self?.address ?? ""
    const bridge = needs.egress
      ? { address: egress.address(), forwarding: forwardingDevices(facts), sources: egressSources(facts, nodeAddress) }
      : null
    const base = desiredFirewall(clusterState, needs.networks, bridge, facts, ports, ipv6, self)
    if (needs.tunnel) base.tunnel = true
    if (base.egress && this.#hasContainers()) base.egress.hasContainers = true
    if (base.vxlan && needs.unknownVnis?.length)
      base.vxlan.vnis = [...new Set([...base.vxlan.vnis, ...needs.unknownVnis])].sort((a, b) => a - b)
    const sideRoutes = needs.networks && this.#readSideRoutes()
    if (sideRoutes) base.sideRoutes = sideRoutes
    const features = this.#featureRules(needs)
    features.routerInputs &&= this.#readRouterInputs()
    const state = { ...(servicePorts ? withServicePorts(base, servicePorts, facts) : base), ...features }
    return this.#vpns.length > 0 ? { ...state, vpns: this.#vpns, localSubnets: localSubnets(state, facts) } : state
  }

  #hasContainers(): boolean {
    const { clusterState, nodeId } = this.deps
    const { byNetwork } = clusterState.indexOfNode(nodeId)
    return Iterator.from(byNetwork.keys()).some((id) => routesAtGateway(clusterState.networks.get(id)))
  }

  #readSideRoutes(): FirewallState["sideRoutes"] {
    const { clusterState, nodeId, kernel, keepSidePrefixes } = this.deps
    const self = clusterState.nodes.get(nodeId)
    if (!self) return undefined
    const peers = [...clusterState.nodes.values()]
      .filter((node) => node !== self && node.state === "member" && mayBePlain(clusterState, self, node))
      .map(({ address }) => address)
    const prefixes = keepSidePrefixes(kernel.sidePrefixes(self.address, peers), peers)
    return prefixes.length > 0 ? { source: self.address, prefixes } : undefined
  }

  #readRouterInputs(): RouterInput[] {
    const { clusterState, nodeId, ownRoutes, kernel } = this.deps
    return routerInputs(clusterState, nodeId, ownRoutes).map((input) => {
      const policyDefault = input.avoidsDefault && kernel.routerNamespaces.policyDefault(input.to)
      return policyDefault ? { ...input, policyDefault } : input
    })
  }

  /** Returns the rules that need no reading of the host. A feature that is not in use has no field. */
  #featureRules({ ipv6Egress }: FirewallNeeds): Partial<FirewallState> {
    const { clusterState, nodeId, ownRoutes, gatewayBridge, egress } = this.deps
    const dropped = formerOwners(clusterState, nodeId)
    const own = hostMembers(clusterState, nodeId)
    const routers = routerInputs(clusterState, nodeId, ownRoutes)
    const wireguard = wireguardPorts(clusterState, nodeId)
    return {
      ...(wireguard && { wireguard }),
      ...(routers.length > 0 && { routerInputs: routers }),
      ...(dropped.length > 0 && { formerOwners: dropped }),
      ...(own.length > 0 && { hostMembers: own }),
      ...(gatewayBridge.families.length > 0 && { gatewayBridge: gatewayBridge.families }),
      ...((ipv6Egress || egress.ipv6Only.size > 0) && { hasIpv6OnlyPorts: true }),
    }
  }

  #ipv6Address({ ipv6Egress }: FirewallNeeds): string | null {
    const { egress } = this.deps
    return egress.wantedIpv6() ?? (ipv6Egress ? egress.ipv6Address() : null)
  }

  /** Lists the cluster's nodes and networks again only after one of them has changed. */
  #clusterInputs(): ClusterInputs {
    const { clusterState } = this.deps
    const version = clusterState.nodesVersion + clusterState.networksVersion
    if (version === this.#cluster?.version) return this.#cluster
    const nodes = [...clusterState.nodes.values()].map((node) => addressingOf(clusterState, node))
    const usesTunnel = nodeUsesTunnel(clusterState, this.deps.nodeId)
    const text = `${nodes} ${usesTunnel}`
    const known = this.#cluster?.vnis
    const vnis =
      known && hasVnis(clusterState, known)
        ? known
        : new Map(clusterState.networks.values().map(({ id, vni }) => [id, vni]))
    const generation = text === this.#cluster?.text ? this.#cluster.generation : version
    this.#cluster = { version, text, generation, usesTunnel, vnis }
    return this.#cluster
  }
}

function localSubnets({ egress, gatewayBridge, hostMembers = [] }: FirewallState, { addresses }: HostFacts): string[] {
  const ofDocker = addresses
    .filter(({ device, address }) => gatewayBridge && device === DOCKER_GATEWAY_BRIDGE && !address.startsWith("fe80:"))
    .map(({ address }) => formatSubnet(subnetOfInterface(address)))
  const ofMembers = hostMembers.flatMap(({ subnets }) => subnets)
  return [...new Set([egress?.subnet ?? [], egress?.ipv6?.subnet ?? [], ofDocker, ofMembers].flat())]
}

function hasVnis({ networks }: ClusterState, vnis: ReadonlyMap<string, number>): boolean {
  return networks.size === vnis.size && networks.values().every(({ id, vni }) => vnis.get(id) === vni)
}
