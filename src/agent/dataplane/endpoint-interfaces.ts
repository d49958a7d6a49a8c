/** Reads and changes the interfaces of single endpoints that are in the kernel already, without a reconcile. */
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import type { RouteState } from "../../model/kernel/dataplane.ts"
import type { ObservedInterface } from "../../model/kernel/observed.ts"
import { addRoute } from "../../overlay/operations.ts"
import { planNewIpv6, withoutTakenDefaults } from "../../overlay/plan-interface.ts"
import type { PartContext } from "./part.ts"
import type { Parts } from "./parts.ts"

interface EndpointInterfacesOptions extends Pick<PartContext, "clusterState" | "kernel" | "presence"> {
  parts: Pick<Parts, "egress" | "links">
}

export class EndpointInterfaces {
  constructor(private readonly deps: EndpointInterfacesOptions) {}

  /** Reads the endpoint's interface on its network. Returns null if the interface or its namespace is gone. */
  observe(endpoint: EndpointRecord): ObservedInterface | null {
    const { netns, ifname } = endpoint
    return netns && this.deps.presence.hasNamespace(endpoint) ? this.deps.kernel.observeInterface(netns, ifname) : null
  }

  /** Returns true if the endpoint's ports and interfaces are in the kernel as desired. */
  isInSync(endpoint: EndpointRecord): boolean {
    return this.deps.parts.links.isInSync(endpoint)
  }

  /** Adds routes that are new in the endpoint's record. An existing default route stays. Throws `kernel_refused`. */
  addRoutes({ netns, ifname }: EndpointRecord, routes: readonly RouteState[]): void {
    if (!netns) return
    const { kernel } = this.deps
    const free = withoutTakenDefaults(routes, kernel.observeWorkload(netns))
    kernel.apply(
      free.map((route) => addRoute(netns, ifname, route)),
      "all-or-nothing",
    )
  }

  /** Deletes routes that the endpoint's record no longer has, unless the workload has done so. */
  deleteRoutes({ netns, ifname: name }: EndpointRecord, routes: readonly RouteState[]): void {
    const { kernel } = this.deps
    const present = (netns && kernel.observeInterface(netns, name)?.routes) || []
    const own = routes.filter(({ dst, via }) => present.some((route) => route.dst === dst && route.via === via))
    kernel.apply(
      own.map((route) => ({ op: "route-del", ns: netns!, name, ...route })),
      "best-effort",
    )
  }

  /** Writes the IPv6 address that the egress interface has got in the endpoint's record. Throws `kernel_refused`. */
  addEgressIpv6(id: string): void {
    const { clusterState, kernel } = this.deps
    const endpoint = clusterState.endpoints.get(id)
    const wanted = endpoint && this.deps.parts.egress.portOf(endpoint)?.workload
    const observed = wanted && kernel.observeInterface(wanted.netns, wanted.ifname)
    if (observed) kernel.apply(planNewIpv6(wanted, observed), "best-effort")
  }
}
