/**
 * The routes of networks inside a workload's namespace. Each has an `unreachable` route beneath it, which belongs to no
 * interface and so outlasts the router and the link. ovl knows both by their protocol.
 */
import { nullOnErrno } from "../../linux/errno.ts"
import { NO_NAMESPACE } from "../../linux/namespaces.ts"
import { bareIp } from "../../model/addresses/ip.ts"
import type { NamespacePath } from "../../model/kernel/dataplane.ts"
import type { WorkloadRoutes } from "../../model/routing/workload-routes.ts"
import { addr, link, NetlinkSocket, route } from "../../netlink/index.ts"
import type { RouteDriver } from "../kernel.ts"
import type { SavedHostState } from "../saved-host-state.ts"
import { LAST_METRIC } from "../tunnel/containment.ts"
import { applyReturnPath } from "./return-path.ts"
import { OVL_PROTOCOL, applyRoutes } from "./route-table.ts"

/** Behind a route that the workload has for the same prefix, also one of IPv6 with the default of 1,024. */
const METRIC = 2_000
/** Not LAST_METRIC: the route there for a secure network's subnet stays after a detach. */
const UNREACHABLE_METRIC = LAST_METRIC - 1

export class LinuxRoutes implements RouteDriver {
  constructor(private readonly saved: SavedHostState) {}

  namespaces(): readonly NamespacePath[] {
    return this.saved.read().routedNamespaces
  }

  set(wanted: ReadonlyMap<NamespacePath, WorkloadRoutes | null>, each: Parameters<RouteDriver["set"]>[1]): void {
    const withRoutes = [...wanted].flatMap(([ns, state]) => (state ? ns : []))
    this.#save(new Set([...this.namespaces(), ...withRoutes]))
    const cleared = new Set<NamespacePath>()
    for (const [ns, state] of wanted)
      each(ns, () => {
        // The workload may end at any moment.
        const changes = nullOnErrno(NO_NAMESPACE, () => applyIn(ns, state)) ?? []
        if (state === null) cleared.add(ns)
        return changes
      })
    this.#save(new Set(this.namespaces()).difference(cleared))
  }

  /** Returns a line for each namespace that had routes. */
  removeAll(): string[] {
    const removed: string[] = []
    this.set(new Map(this.namespaces().map((ns) => [ns, null])), (ns, apply) => {
      if (apply().length > 0) removed.push(`routes in ${ns}`)
    })
    return removed
  }

  /** A namespace is in the file before it gets routes, so that a later daemon and `ovl down` find them. */
  #save(namespaces: ReadonlySet<NamespacePath>): void {
    if (namespaces.size === this.namespaces().length) return
    this.saved.update((state) => Object.assign(state, { routedNamespaces: [...namespaces] }))
  }
}

function applyIn(ns: NamespacePath, state: WorkloadRoutes | null): string[] {
  using socket = NetlinkSocket.open({ namespace: ns })
  const [links, addresses, installed] = [link.list(socket), addr.list(socket), route.list(socket, { table: "all" })]
  const found = { links, addresses, routes: installed }
  const indexOf = (own: string) => {
    const index = addresses.find(({ address }) => bareIp(address) === own)?.index
    return links.find((each) => each.index === index && each.up)?.index
  }
  const wanted = (state?.routes ?? []).flatMap(({ dst, hop }): route.RouteSpec[] => {
    const index = hop ? indexOf(hop.from) : undefined
    const unreachable = { dst, type: "unreachable", metric: UNREACHABLE_METRIC } as const
    return index === undefined ? [unreachable] : [{ dst, via: hop!.via, index, metric: METRIC }, unreachable]
  })
  const own = installed.filter(({ table, protocol }) => table === route.MAIN_TABLE && protocol === OVL_PROTOCOL)
  // The replies of published ports have their way whenever a route would take them.
  if (state === null) return [...applyRoutes(socket, own, wanted), ...applyReturnPath(ns, socket, found, null)]
  return [...applyReturnPath(ns, socket, found, state), ...applyRoutes(socket, own, wanted)]
}
