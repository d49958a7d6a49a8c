/** The published ports of services on this node: the desired state of their rules and transits. */
import type { ServiceRecord } from "../../../model/services/service.ts"
import type { Family } from "../../../model/addresses/ip.ts"
import type { ChangeBatch } from "../../../model/catalog.ts"
import { EGRESS_BRIDGE_NAME, HOST_NAMESPACE, type NamespacePath } from "../../../model/kernel/dataplane.ts"
import type { EndpointRecord } from "../../../model/endpoint.ts"
import type { Problem } from "../../../model/node.ts"
import type { PortMapping } from "../../../model/port-mapping.ts"
import {
  INGRESS_TARGETS_MAX,
  type IngressPort,
  type IngressState,
  type LimitedEntry,
  type TransitLinks,
  transitNetwork,
  transitOfNetwork,
} from "../../../model/services/ingress.ts"
import { SECURE_TRANSIT, type Transit } from "../../../model/services/transit.ts"
import type { TrackedService } from "../../../model/services/tracker.ts"
import { problemOfTenant } from "../../../model/tenant.ts"
import { IPV6_MTU_MIN_BYTES, networkMtu } from "../../../model/views.ts"
import {
  familiesOf,
  ingressPorts,
  interfaceAddresses,
  limitedEntries,
  type PortsView,
} from "../../../overlay/services/ports.ts"
import { desiredTransit, nodeNumbers } from "../../../overlay/services/transits.ts"
import type { AgentContext } from "../../components.ts"
import { deviceWithAddress } from "../../underlay/choose-vtep.ts"
import { HostListeners } from "./host-listeners.ts"
import { type MemberRoute, MemberRoutes } from "./member-routes.ts"
import { UnreachableMembers, type UnreachableMembersOptions } from "./unreachable-members.ts"

export interface IngressOptions
  extends Pick<AgentContext, "serviceTracker" | "kernel">,
    Omit<UnreachableMembersOptions, "routeOf"> {
  /** True while the catalog is the one from the disk. */
  isCached: () => boolean
}

/** A service's part of the state. */
interface ServicePart {
  ports: IngressPort[]
  bridges: Set<string>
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
  #numbers: ReadonlyMap<string, number> = new Map()
  #nodeAddresses: readonly string[] = []
  #containerBridges: readonly string[] = []
  #limited: readonly LimitedEntry[] = []
  /** By the id of each published service; null if this node cannot have its transit. */
  #parts = new Map<string, ServicePart | null>()
  #hostHasIpv6: boolean | null = null
  /** As `Kernel.ingressRefusal`, for the families that were needed. */
  readonly #refusals = new Map<Family, string | null>()

  constructor(options: IngressOptions) {
    this.#o = options
    const { nodeId, catalog, cluster, kernel, log } = options
    this.listeners = new HostListeners(kernel)
    this.#routes = new MemberRoutes(kernel)
    const routeOf: MemberRoutes["of"] = (endpoint, family) => this.#routeOf(endpoint, family)
    this.#unreachable = new UnreachableMembers({ nodeId, catalog, cluster, log, routeOf })
  }

  get transitIds(): Set<string> {
    return new Set(this.transits.map(({ id }) => id))
  }

  get hasIpv6(): boolean {
    return this.transits.some(({ families }) => families.includes(6))
  }

  applyBatch({ changes }: ChangeBatch): void {
    const { catalog, serviceTracker } = this.#o
    const concerned = serviceTracker.changes.filter(({ before, after }) =>
      [before, after].some((each) => each?.service.publish.length),
    )
    if (concerned.some(({ before, after }) => before?.service !== after?.service)) return this.#update(false)
    if (catalog.publishedServices.size === 0) return
    if (changes.some(({ type }) => type === "node")) return this.#update(false)
    // A change of `unreachable` is none for the tracker.
    const ids = new Set([
      ...concerned.map(({ after }) => after?.service.id),
      ...changes.map(({ type, value }) => (type === "member" ? value?.serviceId : undefined)),
    ])
    const services = this.#services()
    const changed = services.filter(({ service }) => ids.has(service.id))
    if (changed.length > 0) this.#followMembers(services, changed)
  }

  /** Reads again what the state takes from the host. `isFull` includes the routes of members that were reachable. */
  readHost(isFull: boolean): void {
    const { catalog, nodeId } = this.#o
    this.#routes.prune((ns) => !isFull && catalog.indexOfNode(nodeId).namespaces.has(ns))
    if (isFull) this.#hostHasIpv6 = null
    for (const [family, why] of this.#refusals) if (isFull && why !== null) this.#refusals.delete(family)
    if (this.state !== null || catalog.publishedServices.size > 0) this.#update(true)
  }

  namespacesChanged(namespaces: ReadonlySet<NamespacePath>): void {
    const hasOtherBridges =
      namespaces.has(HOST_NAMESPACE) && !Bun.deepEquals(this.#readBridges(), this.#containerBridges)
    if (this.#routes.forget(namespaces) || hasOtherBridges) this.#update(false)
  }

  problems(): Problem[] {
    const services = [...this.#o.catalog.publishedServices.values()]
    if (services.length === 0) return []
    const refused = [...this.#refusals].flatMap(([family, why]) => (why === null ? [] : kernelProblem(family, why)))
    if (this.#refusals.get(4)) return refused
    const ofServices = services.flatMap((each) => {
      const part = this.#parts.get(each.id)
      const hasTooMany = part?.ports.some(({ nodes }) => nodes.length > INGRESS_TARGETS_MAX)
      const problems = part === null ? [tunnelProblem(each.name)] : this.listeners.problems(each)
      const tenant = this.#o.catalog.networks.get(each.networkId)?.tenant
      return [...problems, ...(hasTooMany ? [limitProblem(each)] : [])].map((problem) =>
        problemOfTenant(problem, tenant),
      )
    })
    return [...refused, ...ofServices, ...this.#unreachable.problems]
  }

  #services(): TrackedService[] {
    const { catalog, serviceTracker } = this.#o
    return [...catalog.publishedServices.keys()].sort().flatMap((id) => serviceTracker.services.get(id) ?? [])
  }

  /** Computes everything. */
  #update(readsListeners: boolean): void {
    const { catalog, nodeId } = this.#o
    const services = this.#services()
    const mappings = services.flatMap(({ service }) => service.publish)
    this.listeners.update(mappings, readsListeners)
    this.#numbers = nodeNumbers(catalog)
    const nodes = [...this.#numbers.keys()].map((id) => catalog.nodes.get(id)!)
    const addresses = nodes.filter(({ id, tenants }) => !tenants || id === nodeId).flatMap(interfaceAddresses)
    this.#nodeAddresses = [...new Set(addresses)].sort()
    const groups = [...Map.groupBy(services, (each) => this.#transitOf(each))]
    const transits = groups.flatMap((group) => this.#linksOf(...group) ?? []).sort((a, b) => a.table - b.table)
    if (!Bun.deepEquals(transits, this.transits)) this.transits = transits
    const transit = transits.find(({ secure }) => secure)
    this.#limited = transit ? limitedEntries({ nodeId, catalog, transit, numbers: this.#numbers }) : []
    this.#containerBridges = transits.length > 0 ? this.#readBridges() : []
    this.#parts = new Map()
    this.#followMembers(services, services)
  }

  /** Without the bridge of the node's own address, by which other hosts come. */
  #readBridges(): string[] {
    const { kernel, catalog, nodeId } = this.#o
    const bridges = kernel.containerBridges()
    if (bridges.length === 0) return []
    const underlay = deviceWithAddress(kernel.hostFacts(), catalog.nodes.get(nodeId)?.address ?? "")
    return bridges.filter((name) => name !== underlay)
  }

  /** Computes the ports of the services in `changed`, and keeps those of the others. */
  #followMembers(services: readonly TrackedService[], changed: readonly TrackedService[]): void {
    this.#unreachable.update(services)
    for (const each of changed) this.#parts.set(each.service.id, this.#partOf(each))
    const parts = [...this.#parts.values()].filter((part) => part !== null)
    const wanted = {
      transits: this.transits.map(({ network, ...each }) => each),
      ports: parts.flatMap(({ ports }) => ports),
      nodeAddresses: this.#nodeAddresses,
      ...(this.#limited.length > 0 && { limited: this.#limited }),
      bridges: [
        ...new Set([EGRESS_BRIDGE_NAME, ...this.#containerBridges, ...parts.flatMap(({ bridges }) => [...bridges])]),
      ].sort(),
      isCached: this.#o.isCached(),
    }
    const state = this.transits.length > 0 ? wanted : null
    if (Bun.deepEquals(state, this.state)) return
    this.state = state
    this.version++
  }

  #partOf(tracked: TrackedService): ServicePart | null {
    const { catalog, nodeId } = this.#o
    const transit = this.transits.find(({ id }) => id === this.#transitOf(tracked).id)
    if (!transit) return null
    const bridges = new Set<string>()
    const addressOf: PortsView["addressOf"] = (endpoint, family) => {
      const route = this.#routeOf(endpoint, family)
      if (route.address !== null) bridges.add(route.device)
      return route.address
    }
    const isOpen = (mapping: PortMapping) => this.listeners.isOpen(mapping)
    const ports = ingressPorts(tracked, { nodeId, catalog, transit, numbers: this.#numbers, addressOf, isOpen })
    return { ports, bridges }
  }

  #routeOf(endpoint: EndpointRecord, family: Family): MemberRoute {
    const isRefused = this.#refusals.get(4) || this.#refusals.get(family)
    return isRefused ? { address: null, why: "the kernel refuses the rules" } : this.#routes.of(endpoint, family)
  }

  #transitOf({ service }: TrackedService): Transit {
    const network = this.#o.catalog.networks.get(service.networkId)
    return network ? transitOfNetwork(this.#o.catalog, network) : SECURE_TRANSIT
  }

  #linksOf(transit: Transit, services: readonly TrackedService[]): TransitLinks | null {
    const { catalog, kernel, nodeId } = this.#o
    const vni = services[0]?.service.transit?.vni
    if (vni === undefined || !this.#kernelAccepts(4)) return null
    const wantsIpv6 = services.some(({ service }) =>
      service.publish.some((each) => familiesOf(service, each).includes(6)),
    )
    if (wantsIpv6) this.#hostHasIpv6 ??= kernel.ipv6Facts().missing === null && this.#kernelAccepts(6)
    const fitsIpv6 = () => networkMtu(catalog, transitNetwork(transit), nodeId) >= IPV6_MTU_MIN_BYTES
    const families: Family[] = wantsIpv6 && this.#hostHasIpv6 && fitsIpv6() ? [4, 6] : [4]
    return desiredTransit(catalog, transit, { nodeId, numbers: this.#numbers, families, vni })
  }

  /** Rules that it refuses would fail every write of the host's firewall, and with it every attach. */
  #kernelAccepts(family: Family): boolean {
    return this.#refusals.getOrInsertComputed(family, () => this.#o.kernel.ingressRefusal(family)) === null
  }
}

function kernelProblem(family: Family, why: string): Problem {
  const ports = family === 4 ? "ports" : "IPv6 ports"
  const message = `this node publishes no ${ports} of services, because its kernel refuses their rules: ${why}`
  return { code: "service_port_unsupported", message, hint: "see `ovl doctor`", level: "warning" }
}

function limitProblem({ name }: ServiceRecord): Problem {
  const message = `service ${name}: only ${INGRESS_TARGETS_MAX} of its members get connections from its published ports`
  return { code: "service_member_unreachable", message, hint: "split it into several services", level: "warning" }
}

function tunnelProblem(service: string): Problem {
  const message = `service ${service}: this node does not publish its ports, because it has no tunnel`
  return { code: "service_port_without_tunnel", message, hint: "see `ovl doctor`", level: "warning" }
}
