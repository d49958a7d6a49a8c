/** Groups a tenant's endpoints into workloads, and chooses which workloads are drawn. */
import { workloadName } from "../absences.ts"
import type { EndpointView } from "../../../model/endpoints/endpoint.ts"
import { ROUTE_PROGRAM, TAP_PROGRAM, WIREGUARD_PROGRAM } from "../../../model/endpoints/endpoint-kind.ts"
import type { NetworkView } from "../../../model/networks/network.ts"
import type { RouteView } from "../../../model/routing/route.ts"
import type { ServiceView } from "../../../model/services/service.ts"
import type { View } from "../cluster.ts"
import { endpointText, statusOfEndpoint } from "../endpoint-rows.ts"
import { compareNames } from "../map-model.ts"
import { memberKey } from "../service-model.ts"
import { matcherOf } from "../table-model.ts"

/** The most workloads that are drawn at a time. */
export const WORKLOADS_MAX = 240
export const NETWORKS_MAX = 80

export interface Workload {
  name: string
  node: string
  /** The kind of workload, such as `guest` or `router`. Null for an ordinary process or container. */
  kind: string | null
  endpoints: EndpointView[]
  /** What is wrong with the workload, or null. */
  trouble: string | null
  /** The text by which the search finds the workload, in lower case. */
  searched: string
}

type Health = Pick<View, "memberships" | "workloadOf">

export interface Sources {
  networks: readonly NetworkView[]
  services: readonly ServiceView[]
  routes: readonly RouteView[]
}

const KINDS: Record<string, string> = {
  [TAP_PROGRAM]: "guest",
  [ROUTE_PROGRAM]: "router",
  [WIREGUARD_PROGRAM]: "WireGuard",
}

/** Returns the workloads of the networks, sorted by name. */
export function workloadsOf(networks: readonly NetworkView[], health: Health): Workload[] {
  const all = networks.flatMap(({ endpoints }) => endpoints)
  const workloads = [...Map.groupBy(all, workloadName)].map(([name, endpoints]): Workload => {
    const { node, owner, host } = endpoints[0]!
    const troubles = endpoints.flatMap((each) => troubleOf(each, health) ?? [])
    return {
      name,
      node,
      kind: host ? "host" : (KINDS[owner?.program ?? ""] ?? null),
      endpoints,
      trouble: troubles[0] ?? null,
      searched: endpoints.map((each) => endpointText(each, health.memberships).toLowerCase()).join(" "),
    }
  })
  return workloads.sort((a, b) => compareNames(a.name, b.name))
}

function troubleOf(endpoint: EndpointView, { memberships, workloadOf }: Health): string | null {
  const { level, text } = statusOfEndpoint(endpoint, memberships, workloadOf(endpoint))
  if (level === "ok" || level === "idle") return null
  const own = memberships.get(memberKey(endpoint.network, endpoint.name))
  const service = own?.find(({ member }) => member.health === text)?.service.own
  return service ? `${text === "critical" ? "fails" : text} in ${service.name}` : text
}

/** Whether the endpoint currently forwards the route's packets. */
export function forwardsFor(endpoint: EndpointView, { network, via, relay, node }: RouteView): boolean {
  const names = [workloadName(endpoint), endpoint.name, ...(endpoint.aliases ?? [])].map((name) => name.toLowerCase())
  return endpoint.network === network && endpoint.node === node && names.includes((via ?? relay ?? "").toLowerCase())
}

export interface Choice {
  /** The search text, which matches as it does in the table of endpoints. */
  search: string
  /** The name of the only network to draw, or "" for all networks. */
  network: string
}

export interface Chosen {
  workloads: Workload[]
  networks: NetworkView[]
  /** The numbers of workloads and networks that match but are not drawn. */
  omitted: { workloads: number; networks: number }
}

/**
 * Chooses what to draw. If more matches than the limits allow, workloads with trouble and workloads on several networks
 * come first, and the networks share the remaining places equally.
 */
export function choose(
  all: readonly Workload[],
  allNetworks: readonly NetworkView[],
  { search, network }: Choice,
): Chosen {
  const matches = matcherOf(search)
  const isChosen = (name: string) => network === "" || name === network
  const matching = all.filter(
    ({ endpoints, searched }) => endpoints.some((each) => isChosen(each.network)) && matches(searched),
  )
  const weight = ({ trouble, endpoints }: Workload) => (trouble ? 2 : 0) + (endpoints.length > 1 ? 1 : 0)
  const byWeight = matching.toSorted((a, b) => weight(b) - weight(a))
  const empty = search.trim() === "" ? allNetworks.filter(({ endpoints }) => endpoints.length === 0) : []
  const names = [...new Set([...byWeight.flatMap(networksOf), ...empty.map(({ name }) => name)])].filter(isChosen)
  const shown = new Set(names.slice(0, NETWORKS_MAX))
  const groups = Map.groupBy(byWeight, (workload) => networksOf(workload).find((name) => shown.has(name)))
  groups.delete(undefined)
  const turns = [...groups.values()].flatMap((group) => group.map((workload, turn) => ({ workload, turn })))
  turns.sort((a, b) => weight(b.workload) - weight(a.workload) || a.turn - b.turn)
  const first = new Set(turns.slice(0, WORKLOADS_MAX).map(({ workload }) => workload))
  return {
    workloads: matching.filter((each) => first.has(each)),
    networks: allNetworks.filter(({ name }) => shown.has(name)),
    omitted: { workloads: matching.length - first.size, networks: names.length - shown.size },
  }
}

function networksOf({ endpoints }: Workload): string[] {
  return endpoints.map(({ network }) => network)
}
