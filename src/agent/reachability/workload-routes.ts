/** Reads the addresses and routes that exist only inside workloads, on this node and by request on other nodes. */
import { bareIp, familyOf } from "../../model/addresses/ip.ts"
import { subnetOfAddress } from "../../model/addresses/network-subnets.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import { REQUEST_NODES_MAX } from "../../model/diagnostics/requests.ts"
import { INSIDE_ENDPOINTS_MAX, type Inside, type InsideRequest } from "../../model/diagnostics/trace.ts"
import { bareAddressesOf, type EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { tenantOf } from "../../model/name-rule.ts"
import { isWireguardClient } from "../../model/endpoints/endpoint-kind.ts"
import { gatewaysOf, type NetworkRecord } from "../../model/networks/network.ts"
import type { RouteRecord } from "../../model/routing/route.ts"
import { routerOf } from "../../model/routing/routers.ts"
import { describeRoute } from "../../model/routing/settings.ts"
import { routeProblem } from "../../model/routing/view.ts"
import { routeTo } from "../../model/routing/workload-routes.ts"
import type { AgentContext } from "../components.ts"
import type { NodeRequests } from "../requests/node-requests.ts"
import { commandInWorkload } from "./hint-commands.ts"
import { familiesNotForwarded, type ForwardingFault, routerFault } from "../dataplane/forwarding-faults.ts"
import { namespaceSource } from "../../model/wireguard/client-namespace.ts"

export interface RouteContext {
  /** The cluster state, including the endpoints of all networks. */
  clusterState: ClusterState
  requests: Pick<NodeRequests, "call">
}

/**
 * Whether a route on this network leads to a router: its next hop is not the gateway or, if it has no next hop, its
 * destination is outside the network's subnets.
 */
export function leadsToRouter(network: NetworkRecord, to: string, via: string | null): boolean {
  return via === null ? !subnetOfAddress(network.subnets, to) : !gatewaysOf(network).includes(via)
}

export function readInside(
  { clusterState, nodeId, kernel }: Pick<AgentContext, "clusterState" | "nodeId" | "kernel">,
  request: InsideRequest,
): Inside[] {
  return request.endpointIds.flatMap((endpointId) => {
    const endpoint = clusterState.endpoints.get(endpointId)
    if (endpoint?.nodeId !== nodeId || endpoint.netns === null) return []
    const { netns, ifname, networkId } = endpoint
    const observed = kernel.observeInterface(netns, ifname)
    const network = clusterState.networks.get(networkId)
    if (!observed || !network) return []
    const routed = request.to.flatMap((to) => {
      const route = kernel.diagnostics.route(netns, to, namespaceSource(endpoint, to))
      const from = namespaceSource(endpoint, to) ?? route?.source
      return route?.device === ifname && from && leadsToRouter(network, to, route.via) ? { to, from } : []
    })
    const { up, addresses } = observed
    // WireGuard clients share one client namespace, so the other addresses there belong to other clients.
    const otherAddresses = isWireguardClient(endpoint) ? [] : observed.otherAddresses
    const found = { up, addresses: addresses.map(bareIp), otherAddresses: otherAddresses.map(bareIp) }
    return { endpointId, ...found, routed, notForwarded: familiesNotForwarded(kernel, endpoint) }
  })
}

/**
 * Asks the endpoints' nodes for the addresses and routes inside the workloads. `insides` is keyed by endpoint id.
 * `silence` says why a node has not answered, and is null if all have.
 */
export async function askInside(
  { clusterState, requests }: RouteContext,
  endpoints: readonly EndpointRecord[],
  to: string[] = [],
): Promise<{ insides: Map<string, Inside>; silence: string | null }> {
  const asked = endpoints.slice(0, INSIDE_ENDPOINTS_MAX)
  const nodeIds = [...new Set(asked.map(({ nodeId }) => nodeId))].slice(0, REQUEST_NODES_MAX)
  const insides = new Map<string, Inside>()
  let silence: string | null = null
  for (const [id, result] of await requests.call(nodeIds, "inside", { endpointIds: asked.map(({ id }) => id), to })) {
    if ("failure" in result) silence ??= `node ${clusterState.nameOf("nodes", id)} cannot be asked: ${result.failure}`
    else for (const inside of result.answer) insides.set(inside.endpointId, inside)
  }
  return { insides, silence }
}

/**
 * Returns the forwarding fault of each route's router by route id, or null for a router that forwards. Routes whose
 * router's node does not answer are left out.
 */
export async function askRouters(
  context: RouteContext,
  routes: readonly RouteRecord[],
): Promise<Map<string, ForwardingFault | null>> {
  const { clusterState } = context
  const pairs = routes.flatMap((route) => {
    const router = route.via === undefined ? null : routerOf(clusterState, route)
    return router && clusterState.alive.has(router.nodeId) ? { route, router } : []
  })
  if (pairs.length === 0) return new Map()
  const { insides } = await askInside(context, [...new Set(pairs.map(({ router }) => router))])
  return new Map(
    pairs.flatMap(({ route, router }) => {
      const inside = insides.get(router.id)
      return inside ? [[route.id, routerFault(clusterState, route, router, inside.notForwarded ?? [])]] : []
    }),
  )
}

/**
 * Explains why a workload has no kernel route to `to`, although a route of one of its networks covers the address.
 * Returns null if no such route covers it.
 */
export function refusingRoute(clusterState: ClusterState, sender: EndpointRecord, to: string) {
  const route = routeTo(
    clusterState,
    clusterState.endpointsOfWorkloadOn(sender.nodeId, sender.workload, tenantOf(sender)),
    to,
  )
  if (route === null) return null
  const problem = routeProblem(clusterState, route)
  if (problem) return { detail: problem.message, hint: problem.hint }
  const why = `the network has no IPv${familyOf(to)}, or the interface of ${sender.workload} is down`
  const hint = commandInWorkload(sender, "ip address show")
  return { detail: `route ${route.id} ${describeRoute(route)} cannot carry the packet: ${why}`, hint }
}

/**
 * Returns the addresses that ovl has assigned to the endpoint. On a network without a subnet, it returns the addresses
 * that the workload has set itself, except link-local addresses.
 */
export function usableAddresses(endpoint: EndpointRecord, insides: ReadonlyMap<string, Inside>): string[] {
  if (endpoint.ip !== null) return bareAddressesOf(endpoint)
  return insides.get(endpoint.id)?.addresses.filter((address) => !address.startsWith("fe80:")) ?? []
}

/**
 * Returns the first hop of a shortest path to the target's network, through workloads with several networks. `exit` is
 * the endpoint of `own` by which the path leaves. `router` is the next workload's endpoint on that network, or null if
 * it is the target's network. Returns null if there is no such path.
 */
export function firstHop(clusterState: ClusterState, own: readonly EndpointRecord[], target: EndpointRecord) {
  const routers = new Map<string, EndpointRecord | null>([[target.networkId, null]])
  for (const [networkId, router] of routers) {
    const exit = own.find((each) => each.networkId === networkId)
    if (exit) return { exit, router }
    for (const { workload } of clusterState.endpointsOf(networkId))
      for (const other of clusterState.endpointsOfWorkload(workload)) {
        const network = clusterState.networks.get(other.networkId)
        if (!routers.has(other.networkId) && (network?.allowSpoof || network?.routers))
          routers.set(other.networkId, other)
      }
  }
  return null
}

/**
 * Suggests a command that gives the sender's workload a route to `to`, an address of `target`, or else a command that
 * shows its routes. `down` names an interface that is down, and has therefore lost its routes.
 */
export async function suggestRoute(
  context: RouteContext,
  sender: EndpointRecord,
  to: string,
  target: EndpointRecord | null,
): Promise<{ down: string | null; hint: string }> {
  const own = context.clusterState.endpointsOfWorkloadOn(sender.nodeId, sender.workload)
  const hop = target && firstHop(context.clusterState, own, target)
  const { insides } = await askInside(context, hop?.router ? [...own, hop.router] : own)
  const down = (hop ? [hop.exit] : own).find(({ id }) => insides.get(id)?.up === false)?.ifname ?? null
  const via = hop?.router && usableAddresses(hop.router, insides).find((each) => familyOf(each) === familyOf(to))
  let command = `ip ${familyOf(to) === 6 ? "-6 " : ""}route show`
  if (hop && via !== undefined) command = `ip route replace ${to}${via ? ` via ${via}` : ""} dev ${hop.exit.ifname}`
  if (down) command = `ip link set ${down} up`
  return { down, hint: commandInWorkload(sender, command) }
}
