/** The workloads of a tenant, each with all its interfaces, and the choice of those that are drawn. */
import type { EndpointView } from "../../../model/endpoint.ts"
import { ROUTE_PROGRAM, TAP_PROGRAM, WIREGUARD_PROGRAM } from "../../../model/endpoint-kind.ts"
import type { NetworkView } from "../../../model/network.ts"
import type { RouteView } from "../../../model/routing/route.ts"
import type { ServiceView } from "../../../model/services/service.ts"
import { compareNames } from "../map-model.ts"

/** Workloads that are drawn at a time. */
export const WORKLOADS_MAX = 240

export interface Workload {
  name: string
  node: string
  /** Null for an ordinary process or container. */
  kind: string | null
  endpoints: EndpointView[]
  /** What is wrong with it; null if nothing is. */
  trouble: string | null
}

export interface Sources {
  networks: readonly NetworkView[]
  services: readonly ServiceView[]
  routes: readonly RouteView[]
}

const KINDS: Record<string, string> = {
  [TAP_PROGRAM]: "guest",
  [ROUTE_PROGRAM]: "relay",
  [WIREGUARD_PROGRAM]: "WireGuard",
}

export function workloadName({ name, workload }: EndpointView): string {
  return workload ?? name
}

export function withoutPrefix(address: string): string {
  return address.split("/")[0]!
}

/** In the order of their names. */
export function workloadsOf({ networks, services }: Pick<Sources, "networks" | "services">): Workload[] {
  const failures = new Map(
    services.flatMap(({ name, members }) =>
      members.filter(({ health }) => health === "critical").map((member) => [member.name, `fails in ${name}`]),
    ),
  )
  const all = networks.flatMap(({ endpoints }) => endpoints)
  const workloads = [...Map.groupBy(all, workloadName)].map(([name, endpoints]): Workload => {
    const { node, owner, host } = endpoints[0]!
    const troubles = endpoints.flatMap((each) => troubleOf(each) ?? failures.get(each.name) ?? failures.get(name) ?? [])
    return {
      name,
      node,
      kind: host ? "host" : (KINDS[owner?.program ?? ""] ?? null),
      endpoints,
      trouble: troubles[0] ?? null,
    }
  })
  return workloads.sort((a, b) => compareNames(a.name, b.name))
}

function troubleOf({ nodeFailed, state, unhealthy }: EndpointView): string | null {
  if (nodeFailed) return "node failed"
  if (state === "failed") return "failed"
  return unhealthy ? "unhealthy" : null
}

/** The endpoint that forwards for the route now. */
export function forwardsFor(endpoint: EndpointView, { network, via, relay, node }: RouteView): boolean {
  const names = [workloadName(endpoint), endpoint.name, ...(endpoint.aliases ?? [])].map((name) => name.toLowerCase())
  return endpoint.network === network && endpoint.node === node && names.includes((via ?? relay ?? "").toLowerCase())
}

export interface Choice {
  /** Matches names, addresses and labels of workloads, and the names of their nodes and networks. */
  search: string
  /** The only network; empty for all. */
  network: string
}

/** Of more than WORKLOADS_MAX that match, those with trouble and those between networks come first. */
export function choose(workloads: readonly Workload[], { search, network }: Choice) {
  const wanted = search.trim().toLowerCase()
  const matching = workloads.filter(
    ({ endpoints }) =>
      endpoints.some((each) => network === "" || each.network === network) &&
      endpoints.flatMap(textsOf).some((text) => text?.toLowerCase().includes(wanted)),
  )
  const weight = ({ trouble, endpoints }: Workload) => (trouble ? 2 : 0) + (endpoints.length > 1 ? 1 : 0)
  const first = new Set(matching.toSorted((a, b) => weight(b) - weight(a)).slice(0, WORKLOADS_MAX))
  return { drawn: matching.filter((each) => first.has(each)), matching: matching.length }
}

function textsOf({ name, network, node, ip, ip6, aliases = [], labels = {} }: EndpointView): (string | null)[] {
  return [name, network, node, ip, ip6, ...aliases, ...Object.entries(labels).map((label) => label.join("="))]
}
