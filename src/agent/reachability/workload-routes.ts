/** Addresses and routes that exist only inside workloads: this node's answer, and the requests to other nodes. */
import { bareIp, familyOf } from "../../model/addresses/ip.ts"
import { subnetOfAddress } from "../../model/addresses/network-subnets.ts"
import type { Catalog } from "../../model/catalog.ts"
import { REQUEST_NODES_MAX } from "../../model/diagnostics/requests.ts"
import { INSIDE_ENDPOINTS_MAX, type Inside, type InsideRequest } from "../../model/diagnostics/trace.ts"
import { addressesOf, type EndpointRecord } from "../../model/endpoint.ts"
import { tenantOf } from "../../model/name-rule.ts"
import { isWireguardClient } from "../../model/endpoint-kind.ts"
import { gatewaysOf, type NetworkRecord } from "../../model/network.ts"
import type { RouteRecord } from "../../model/routing/route.ts"
import { routerOf } from "../../model/routing/routers.ts"
import { describeRoute } from "../../model/routing/settings.ts"
import { routeProblem } from "../../model/routing/view.ts"
import { routeTo } from "../../model/routing/workload-routes.ts"
import type { AgentContext } from "../components.ts"
import type { NodeRequests } from "../requests/node-requests.ts"
import { commandInWorkload } from "./hint-commands.ts"
import { familiesNotForwarded, type ForwardingFault, routerFault } from "../dataplane/forwarding-faults.ts"
import { relaySource } from "../../model/wireguard/relay.ts"

export interface RouteContext {
  /** With all endpoints. */
  catalog: Catalog
  requests: Pick<NodeRequests, "call">
}

/** A route on this network has a workload as its next hop that the catalog does not know by the destination. */
export function leadsToRouter(network: NetworkRecord, to: string, via: string | null): boolean {
  return via === null ? !subnetOfAddress(network.subnets, to) : !gatewaysOf(network).includes(via)
}

export function readInside(
  { catalog, nodeId, kernel }: Pick<AgentContext, "catalog" | "nodeId" | "kernel">,
  request: InsideRequest,
): Inside[] {
  return request.endpointIds.flatMap((endpointId) => {
    const endpoint = catalog.endpoints.get(endpointId)
    if (endpoint?.nodeId !== nodeId || endpoint.netns === null) return []
    const { netns, ifname, networkId } = endpoint
    const [observed, network] = [kernel.observeInterface(netns, ifname), catalog.networks.get(networkId)]
    if (!observed || !network) return []
    const routed = request.to.flatMap((to) => {
      const route = kernel.diagnostics.route(netns, to, relaySource(endpoint, to))
      const from = relaySource(endpoint, to) ?? route?.source
      return route?.device === ifname && from && leadsToRouter(network, to, route.via) ? { to, from } : []
    })
    const { up, addresses } = observed
    // Those of a shared relay are other clients'.
    const otherAddresses = isWireguardClient(endpoint) ? [] : observed.otherAddresses
    const found = { up, addresses: addresses.map(bareIp), otherAddresses: otherAddresses.map(bareIp) }
    return { endpointId, ...found, routed, notForwarded: familiesNotForwarded(kernel, endpoint) }
  })
}

/** By endpoint id. `silence`: why a node has not answered; null if all have. */
export async function askInside(
  { catalog, requests }: RouteContext,
  endpoints: readonly EndpointRecord[],
  to: string[] = [],
): Promise<{ insides: Map<string, Inside>; silence: string | null }> {
  const asked = endpoints.slice(0, INSIDE_ENDPOINTS_MAX)
  const nodeIds = [...new Set(asked.map(({ nodeId }) => nodeId))].slice(0, REQUEST_NODES_MAX)
  const insides = new Map<string, Inside>()
  let silence: string | null = null
  for (const [id, result] of await requests.call(nodeIds, "inside", { endpointIds: asked.map(({ id }) => id), to })) {
    if ("failure" in result) silence ??= `node ${catalog.nameOf("nodes", id)} cannot be asked: ${result.failure}`
    else for (const inside of result.answer) insides.set(inside.endpointId, inside)
  }
  return { insides, silence }
}

/** By the id of the route; null for a router that forwards. Those of nodes that do not answer are left out. */
export async function askRouters(
  context: RouteContext,
  routes: readonly RouteRecord[],
): Promise<Map<string, ForwardingFault | null>> {
  const { catalog } = context
  const pairs = routes.flatMap((route) => {
    const router = route.via === undefined ? null : routerOf(catalog, route)
    return router && catalog.alive.has(router.nodeId) ? { route, router } : []
  })
  if (pairs.length === 0) return new Map()
  const { insides } = await askInside(context, [...new Set(pairs.map(({ router }) => router))])
  return new Map(
    pairs.flatMap(({ route, router }) => {
      const inside = insides.get(router.id)
      return inside ? [[route.id, routerFault(catalog, route, router, inside.notForwarded ?? [])]] : []
    }),
  )
}

/** For a workload without a route to `to`: the route of a network that refuses the packet; null if none covers it. */
export function refusingRoute(catalog: Catalog, sender: EndpointRecord, to: string) {
  const route = routeTo(catalog, catalog.endpointsOfWorkloadOn(sender.nodeId, sender.workload, tenantOf(sender)), to)
  if (route === null) return null
  const problem = routeProblem(catalog, route)
  if (problem) return { detail: problem.message, hint: problem.hint }
  const why = `the network has no IPv${familyOf(to)}, or the interface of ${sender.workload} is down`
  const hint = commandInWorkload(sender, "ip address show")
  return { detail: `route ${route.id} ${describeRoute(route)} cannot carry the packet: ${why}`, hint }
}

/** Those from ovl; on a wire, those that the workload has set, without link-local ones. */
export function usableAddresses(endpoint: EndpointRecord, insides: ReadonlyMap<string, Inside>): string[] {
  if (endpoint.ip !== null) return addressesOf(endpoint).map(bareIp)
  return insides.get(endpoint.id)?.addresses.filter((address) => !address.startsWith("fe80:")) ?? []
}

/**
 * The start of a shortest path to the target's network, over workloads with several networks: which of `own` it leaves
 * by, and the next workload's endpoint there (null: it is the target's network). Null if there is no such path.
 */
export function firstHop(catalog: Catalog, own: readonly EndpointRecord[], target: EndpointRecord) {
  const routers = new Map<string, EndpointRecord | null>([[target.networkId, null]])
  for (const [networkId, router] of routers) {
    const exit = own.find((each) => each.networkId === networkId)
    if (exit) return { exit, router }
    for (const { workload } of catalog.endpointsOf(networkId))
      for (const other of catalog.endpointsOfWorkload(workload)) {
        const network = catalog.networks.get(other.networkId)
        if (!routers.has(other.networkId) && (network?.allowSpoof || network?.routers))
          routers.set(other.networkId, other)
      }
  }
  return null
}

/**
 * A command that gives the sender's workload a route to `to`, an address of `target`; else one that shows its routes.
 * `down`: an interface that is down, and has lost its routes by that.
 */
export async function suggestRoute(
  context: RouteContext,
  sender: EndpointRecord,
  to: string,
  target: EndpointRecord | null,
): Promise<{ down: string | null; hint: string }> {
  const own = context.catalog.endpointsOfWorkloadOn(sender.nodeId, sender.workload)
  const hop = target && firstHop(context.catalog, own, target)
  const { insides } = await askInside(context, hop?.router ? [...own, hop.router] : own)
  const down = (hop ? [hop.exit] : own).find(({ id }) => insides.get(id)?.up === false)?.ifname ?? null
  const via = hop?.router && usableAddresses(hop.router, insides).find((each) => familyOf(each) === familyOf(to))
  let command = `ip ${familyOf(to) === 6 ? "-6 " : ""}route show`
  if (hop && via !== undefined) command = `ip route replace ${to}${via ? ` via ${via}` : ""} dev ${hop.exit.ifname}`
  if (down) command = `ip link set ${down} up`
  return { down, hint: commandInWorkload(sender, command) }
}
