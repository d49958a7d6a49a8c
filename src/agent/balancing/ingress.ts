/** The published ports of services on this node: computes their state, and keeps the transits in the kernel. */
import { bareIp, type Family } from "../../model/addresses/ip.ts"
import type { ChangeBatch } from "../../model/catalog.ts"
import { EGRESS_BRIDGE_NAME, HOST_NAMESPACE, type NamespacePath } from "../../model/dataplane.ts"
import type { Problem } from "../../model/node.ts"
import type { PortMapping } from "../../model/port-mapping.ts"
import { type IngressState, type TransitLinks, transitNetwork } from "../../model/services/ingress.ts"
import { type Transit, transitOf } from "../../model/services/transit.ts"
import type { TrackedService } from "../../model/services/tracker.ts"
import { IPV6_MTU_MIN_BYTES, networkMtu } from "../../model/views.ts"
import { familiesOf, ingressPorts, type PortsView } from "../../overlay/ingress/ports.ts"
import { desiredTransit, nodeNumbers } from "../../overlay/ingress/transits.ts"
import { planNetwork } from "../../overlay/plan-network.ts"
import type { AgentContext } from "../components.ts"
import type { RepairTracker } from "../dataplane/repair-tracker.ts"
import { HostListeners } from "./host-listeners.ts"
import { MemberRoutes } from "./member-routes.ts"
import { UnreachableMembers, type UnreachableMembersOptions } from "./unreachable-members.ts"

export type IngressContext = Pick<AgentContext, "serviceTracker" | "kernel"> & Omit<UnreachableMembersOptions, "routes">

export interface IngressOptions extends IngressContext {
  repairs: RepairTracker
  /** True while the catalog is the one from the disk. */
  isCached: () => boolean
}

export class Ingress {
  readonly #o: IngressOptions
  readonly listeners: HostListeners
  readonly #routes: MemberRoutes
  readonly #unreachable: UnreachableMembers
  /** Null while no service is published. Replaced only when it changes, and then `version` changes too. */
  state: IngressState | null = null
  version = 0
  /** Replaced only when they change. */
  transits: readonly TransitLinks[] = []
  /** Published services whose transit this node cannot have. */
  #withoutTransit: TrackedService[] = []
  #hostHasIpv6: boolean | null = null

  constructor(options: IngressOptions) {
    this.#o = options
    this.listeners = new HostListeners(options.kernel)
    this.#routes = new MemberRoutes(options.kernel)
    this.#unreachable = new UnreachableMembers({ ...options, routes: this.#routes })
  }

  get transitIds(): Set<string> {
    return new Set(this.transits.map(({ id }) => id))
  }

  get hasIpv6(): boolean {
    return this.transits.some(({ families }) => families.includes(6))
  }

  applyBatch({ changes }: ChangeBatch): void {
    const { catalog, serviceTracker } = this.#o
    const versions = serviceTracker.changes.flatMap(({ before, after }) => [before, after])
    const isConcerned =
      versions.some((each) => each?.service.publish.length) ||
      changes.some(
        ({ type, value }) =>
          (type === "node" && catalog.publishedServices.size > 0) ||
          (type === "member" && catalog.publishedServices.has(value?.serviceId ?? "")),
      )
    if (isConcerned) this.#update(false)
  }

  /** Reads again what the state takes from the host. `isFull` includes the routes of members that were reachable. */
  readHost(isFull: boolean): void {
    const { catalog, nodeId } = this.#o
    this.#routes.prune((ns) => !isFull && catalog.indexOfNode(nodeId).namespaces.has(ns))
    if (isFull) this.#hostHasIpv6 = null
    if (this.state !== null || catalog.publishedServices.size > 0) this.#update(true)
  }

  namespacesChanged(namespaces: Iterable<NamespacePath>): void {
    if (this.#routes.forget(namespaces)) this.#update(false)
  }

  /** Creates or repairs the transits. The firewall must have their rules. Failures are kept in `repairs`. */
  repairTransits(): void {
    const { kernel, repairs } = this.#o
    for (const transit of this.transits)
      repairs.attempt(transit.device, () => {
        const isIntact = this.#repairLinks(transit)
        // An interface gets its addresses and routes only when it is up and has IPv6.
        if (!isIntact) this.#repairLinks(transit)
        const written = kernel.ensureTransit(transit)
        const findings = written.map((object) => ({ object, expected: "as ovl made it", found: "missing or changed" }))
        if (findings.length > 0 && isIntact) repairs.record({ findings, plan: "" })
      })
  }

  /** True if they were as desired. */
  #repairLinks({ id, device, network: desired }: TransitLinks): boolean {
    const { kernel, repairs } = this.#o
    const [network, observed] = [kernel.observeNetwork(desired.netns), kernel.observeInterface(HOST_NAMESPACE, device)]
    const operations = planNetwork(desired, network, new Map([[id, observed]]))
    repairs.apply(operations, { network, workloadInterfaces: [{ netns: HOST_NAMESPACE, ifname: device, observed }] })
    return operations.length === 0
  }

  problems(): Problem[] {
    const withoutTransit = this.#withoutTransit.map(({ service }): Problem => {
      const message = `service ${service.name}: this node does not publish its ports, because it has no tunnel`
      return { code: "service_port_without_tunnel", message, hint: "see `ovl doctor`", level: "warning" }
    })
    const taken = [...this.#o.catalog.publishedServices.values()].flatMap((each) => this.listeners.problems(each))
    return [...withoutTransit, ...taken, ...this.#unreachable.problems]
  }

  #update(readsListeners: boolean): void {
    const { catalog, serviceTracker, nodeId, isCached } = this.#o
    const services = [...catalog.publishedServices.keys()].sort().flatMap((id) => serviceTracker.services.get(id) ?? [])
    const mappings = services.flatMap(({ service }) => service.publish)
    this.listeners.update(mappings, readsListeners)
    this.#unreachable.update(services)
    const numbers = nodeNumbers(catalog)
    const byTransit = Map.groupBy(services, ({ service }) =>
      transitOf(catalog.networks.get(service.networkId) ?? { secure: true }),
    )
    const groups = [...byTransit].map(([transit, group]) => ({ group, links: this.#linksOf(transit, group, numbers) }))
    this.#withoutTransit = groups.flatMap(({ group, links }) => (links ? [] : group))
    const transits = groups.flatMap(({ links }) => links ?? []).sort((a, b) => a.table - b.table)
    if (!Bun.deepEquals(transits, this.transits)) this.transits = transits
    const bridges = new Set([EGRESS_BRIDGE_NAME])
    const addressOf: PortsView["addressOf"] = (endpoint, family) => {
      const route = this.#routes.of(endpoint, family)
      if (route.address !== null) bridges.add(route.device)
      return route.address
    }
    const view = { nodeId, catalog, numbers, addressOf, isOpen: (each: PortMapping) => this.listeners.isOpen(each) }
    const ports = groups.flatMap(({ group, links }) =>
      links ? group.flatMap((each) => ingressPorts(each, { ...view, transit: links })) : [],
    )
    const nodes = [...numbers.keys()].map((id) => catalog.nodes.get(id)!)
    const nodeAddresses = [...new Set(nodes.flatMap((node) => [node.address, ...(node.addresses ?? [])].map(bareIp)))]
    const parts = { ports, nodeAddresses: nodeAddresses.sort(), bridges: [...bridges].sort(), isCached: isCached() }
    const state = transits.length === 0 ? null : { transits: transits.map(({ network, ...each }) => each), ...parts }
    if (Bun.deepEquals(state, this.state)) return
    this.state = state
    this.version++
  }

  #linksOf(transit: Transit, services: readonly TrackedService[], numbers: Map<string, number>): TransitLinks | null {
    const { catalog, kernel, nodeId } = this.#o
    const wantsIpv6 = services.some(({ service }) =>
      service.publish.some((each) => familiesOf(service, each).includes(6)),
    )
    if (wantsIpv6) this.#hostHasIpv6 ??= kernel.ipv6Facts().missing === null
    const fitsIpv6 = () => networkMtu(catalog, transitNetwork(transit), nodeId) >= IPV6_MTU_MIN_BYTES
    const families: Family[] = wantsIpv6 && this.#hostHasIpv6 && fitsIpv6() ? [4, 6] : [4]
    const vni = services[0]?.service.transit?.vni
    return vni === undefined ? null : desiredTransit(catalog, transit, { nodeId, numbers, families, vni })
  }
}
