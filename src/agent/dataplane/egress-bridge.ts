/** Chooses the addresses of this node's egress bridge, and computes its desired state. */
import type { Family } from "../../model/addresses/ip.ts"
import type { EgressState, NamespacePath, PortState } from "../../model/kernel/dataplane.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import type { Problem } from "../../model/node.ts"
import { isOnLoopback } from "../../model/port-mapping.ts"
import {
  desiredEgress,
  egressBase,
  egressPort,
  ipv6OnlyMac,
  ipv6OnlyPort,
  publishedPorts,
} from "../../overlay/desired-egress.ts"
import type { NodeView } from "../../overlay/desired-network.ts"
import { chooseEgressAddress } from "../../overlay/egress-ipv4.ts"
import {
  chooseEgressIpv6,
  currentEgressIpv6,
  egressIpv6,
  hasIpv6Subnet,
  IPV6_FORWARDING_KEY,
} from "../../overlay/egress-ipv6.ts"
import { isIpv6Text } from "../../overlay/operations.ts"
import type { AgentContext } from "../components.ts"
import type { ProgrammedState } from "./programmed-state.ts"
import { egressConflicts, ipv6Conflicts, noIpv6Egress } from "./egress-problems.ts"

export interface EgressBridgeOptions extends Pick<AgentContext, "nodeId" | "catalog" | "kernel"> {
  programmed: ProgrammedState
  /** The subnet that the user asked for; null or left out: the first free one. */
  egressSubnet?: string | null
  /** Subnets that other programs will route later. Default: none. */
  storedSubnets?: () => string[]
  /** True while a service has a published port in IPv6. */
  forwardsIpv6?: () => boolean
}

export class EgressBridge {
  readonly #o: EgressBridgeOptions
  readonly #chosen: Partial<Record<Family, { key: string; address: string }>> = {}
  /**
   * Namespaces of the endpoints that have egress by IPv6 only, by id. Their records have no egress: an older release
   * would take the IPv4 default route too. Changed by `DataPlane`.
   */
  readonly ipv6Only = new Map<string, NamespacePath>()

  constructor(options: EgressBridgeOptions) {
    this.#o = options
  }

  /** Call before the first reconcile: fills `ipv6Only` from the ports that the former process has left. */
  recoverIpv6Only(): void {
    const { kernel, catalog } = this.#o
    for (const { endpointId, staticMacs } of kernel.observeEgress()?.ports ?? []) {
      const { id, netns } = catalog.endpoints.get(endpointId ?? "") ?? {}
      if (id && netns && staticMacs.includes(ipv6OnlyMac(id))) this.ipv6Only.set(id, netns)
    }
  }

  hasPort({ id, egress }: EndpointRecord): boolean {
    return egress !== null || this.ipv6Only.has(id)
  }

  /** Null if the endpoint has no egress. */
  portOf(endpoint: EndpointRecord): PortState | null {
    const isFiltered = (endpoint.ports && this.#o.kernel.hostFacts().bridgesFiltered) ?? false
    return egressPort(this.#o.catalog, endpoint, this.#mtu(), isFiltered) ?? this.#ipv6OnlyPort(endpoint.id)
  }

  #ipv6OnlyPort(id: string): PortState | null {
    const netns = this.ipv6Only.get(id)
    if (netns === undefined || this.#o.kernel.identify(netns) === null) return null
    return ipv6OnlyPort(id, netns, this.wantedIpv6() ?? this.ipv6Address(), this.#mtu())
  }

  #mtu(): number {
    return this.#o.catalog.nodes.get(this.#o.nodeId)?.underlayMtu ?? 0
  }

  /** The bridge's address, or the one that it will get. Errors: egress_subnet_taken. */
  address(): string {
    const { kernel, catalog, programmed: projection } = this.#o
    if (projection.egressAddress !== null) return projection.egressAddress
    const current = kernel.observeEgress()?.bridge.addresses.find((each) => !isIpv6Text(each)) ?? null
    if (current !== null) return current
    const former = catalog.nodes.get(this.#o.nodeId)?.egressSubnet
    const others = { stored: this.#o.storedSubnets?.(), former }
    const facts = kernel.hostFacts()
    return this.#choose(4, [facts.routes, facts.addresses, facts.policyDestinations, others], () =>
      chooseEgressAddress(facts, catalog, null, this.#o.egressSubnet, others),
    )
  }

  /** The same for IPv6. */
  ipv6Address(): string {
    const { kernel, catalog, programmed: projection } = this.#o
    if (projection.egressIpv6 !== null) return projection.egressIpv6
    const current = currentEgressIpv6(kernel.observeEgress()?.bridge.addresses ?? [])
    if (current !== null) return current
    const stored = (this.#o.storedSubnets?.() ?? []).map((dst) => ({ dst, via: null, device: null }))
    const [{ addresses }, routes] = [kernel.hostFacts(), [...kernel.ipv6Facts().routes, ...stored]]
    return this.#choose(6, [addresses, routes], () => chooseEgressIpv6(addresses, routes, catalog, null))
  }

  /** A first attach asks many times, and each choice looks at all networks of the cluster. */
  #choose(family: Family, inputs: unknown, choose: () => string): string {
    const key = `${this.#o.catalog.networksVersion} ${JSON.stringify(inputs)}`
    if (this.#chosen[family]?.key !== key) this.#chosen[family] = { key, address: choose() }
    return this.#chosen[family].address
  }

  /**
   * Null where no endpoint needs it. Once IPv6 forwarding was switched on for the bridge, it stays set, so that the
   * firewall keeps covering it.
   */
  wantedIpv6(): string | null {
    const { kernel, programmed: projection } = this.#o
    if (projection.egressIpv6 !== null) return projection.egressIpv6
    // Runs at each change: search the endpoints only if one of their networks has IPv6.
    const mayHave = this.#hasIpv6Network()
    // After a restart the bridge may be gone, but the records still name its gateway.
    const gateway = mayHave ? this.#own().find(({ egress }) => egress?.ip6)?.egress?.gateway6 : null
    if (gateway) return `${gateway}/64`
    const isNeeded = this.ipv6Only.size > 0 || this.#o.forwardsIpv6?.()
    return isNeeded || kernel.hasChangedSysctl(IPV6_FORWARDING_KEY) ? this.ipv6Address() : null
  }

  /** Null where no endpoint here has egress, and no service is published. */
  desired(view: NodeView): EgressState | null {
    const { catalog, kernel } = this.#o
    if (catalog.publishedServices.size === 0 && !this.#own().some((each) => this.hasPort(each))) return null
    const ipv6Only = (id: string) => this.#ipv6OnlyPort(id)
    return desiredEgress(catalog, view, this.address(), kernel.hostFacts(), this.#desiredIpv6(), ipv6Only)
  }

  /** The state of the programmed bridge without its ports; null where there is no bridge. */
  desiredWithoutPorts(): EgressState | null {
    const { catalog, kernel, nodeId, programmed } = this.#o
    const node = catalog.nodes.get(nodeId)
    if (!node || programmed.egressAddress === null) return null
    const base = egressBase(programmed.egressAddress, node.underlayMtu, kernel.hostFacts())
    const loopback = publishedPorts(catalog, nodeId).some(isOnLoopback)
    return { ...base, loopback, ports: new Map(), ipv6: this.#desiredIpv6() }
  }

  #desiredIpv6(): EgressState["ipv6"] {
    const { kernel } = this.#o
    const address = this.wantedIpv6()
    return address === null ? null : egressIpv6(address, kernel.ipv6Facts(), kernel.hostFacts())
  }

  /** Foreign routes in the egress subnet, and endpoints without IPv6 egress. */
  conflicts(state: EgressState): Problem[] {
    const { kernel, catalog } = this.#o
    const candidates = this.#hasIpv6Network() ? this.#own() : []
    const lackingIpv6 = candidates.filter(
      ({ egress, networkId }) => egress !== null && !egress.ip6 && hasIpv6Subnet(catalog.networks.get(networkId)),
    )
    if (state.ipv6 === null && lackingIpv6.length === 0) return egressConflicts(kernel.hostFacts(), state.address)
    const ipv6 = kernel.ipv6Facts()
    return [
      ...egressConflicts(kernel.hostFacts(), state.address),
      ...(state.ipv6 === null ? [] : ipv6Conflicts(ipv6, state.ipv6.address)),
      ...(lackingIpv6.length === 0
        ? []
        : [
            noIpv6Egress(
              lackingIpv6.map(({ name }) => name),
              ipv6.missing,
            ),
          ]),
    ]
  }

  #hasIpv6Network(): boolean {
    const { catalog, nodeId } = this.#o
    return [...catalog.indexOfNode(nodeId).byNetwork.keys()].some((id) => hasIpv6Subnet(catalog.networks.get(id)))
  }

  #own() {
    return this.#o.catalog.endpointsOfNode(this.#o.nodeId)
  }
}
