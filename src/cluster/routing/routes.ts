/**
 * Adds and removes routes. Routes use RULES_LOCK, under which `apply` and the removal of a network also change them.
 */
import { OvlError } from "../../base/errors.ts"
import { subnetOfAddress } from "../../model/addresses/network-subnets.ts"
import { isRouterEndpoint } from "../../model/endpoints/endpoint-kind.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import { memberNodes } from "../../model/nodes/members.ts"
import * as keys from "../../model/store/keys.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { ROUTE_ID_CHARS, type RouteRecord } from "../../model/routing/route.ts"
import {
  checkRouteOn,
  describeRoute,
  NETWORK_ROUTES_MAX,
  ROUTES_MAX,
  routeInvalid,
  type RouteSettings,
  routeSettings,
} from "../../model/routing/settings.ts"
import { mayServe } from "../../model/tenants/tenant.ts"
import { type ClusterContext, timestamp } from "../context.ts"
import type { Records } from "../draft.ts"
import { partChange, partCreation } from "../network-parts.ts"
import { recordsExhausted } from "../record-limits.ts"
import { existingRecord, readRecord, recordsByIndex } from "../records.ts"
import type { Answer, Params } from "../rpc/methods.ts"
import { hasRoom } from "../tenants/quotas.ts"
import { type Decision, NO_CHANGE, noChange, NODES_LOCK, RULES_LOCK } from "../transactions.ts"
import { checkRouters } from "./router-networks.ts"
import { namesSameNodes, nodesOfRoute } from "../../model/routing/route-nodes.ts"

const ROUTER_ID_CHARS = 8

/**
 * Builds a route's record. Its id is a hash of the network, the destination and the selector, so a network has only one
 * route for each destination and selector. Errors: node_not_found.
 */
export function newRoute(
  clusterState: ClusterState,
  networkId: string,
  settings: RouteSettings,
  created: string,
): RouteRecord {
  const { nodes, ...rest } = settings
  const common = { id: digest([networkId, rest.to, rest.from], ROUTE_ID_CHARS), networkId, ...rest, created }
  if (nodes === undefined) return common
  const nodeIds = [...new Set(nodes.map((each) => clusterState.get("nodes", each).id))]
  const relay = `route-${digest([networkId, nodeIds.toSorted(), rest.device], ROUTER_ID_CHARS)}`
  return { ...common, nodeIds, nodeNames: nodeIds.map((id) => clusterState.nameOf("nodes", id)), relay }
}

function digest(values: readonly unknown[], chars: number): string {
  return Bun.SHA256.hash(JSON.stringify(values), "hex").slice(0, chars)
}

/**
 * Adds a route, or returns an equal route that already exists, bound to the nodes that have its nodes' names now.
 * Errors: network_not_found, node_not_found, route_exists, records_exhausted, and the errors of `routeSettings`.
 */
export async function addRoute(
  { store, clusterState, transactions, clock }: ClusterContext,
  { networkId, ...request }: Params<"addRoute">,
): Promise<Answer<"addRoute">> {
  const settings = routeSettings(request)
  // NODES_LOCK orders a route through a node against that node's removal.
  const { result, revision } = await transactions.run([NODES_LOCK, RULES_LOCK], () =>
    decideRoute(store, clusterState(), newRoute(clusterState(), networkId, settings, timestamp(clock))),
  )
  return { route: result, revision }
}

export function decideRoute(store: Records, clusterState: ClusterState, route: RouteRecord): Decision<RouteRecord> {
  const network = existingRecord(store, "networks", route.networkId)
  const present = readRecord(store, "routes", route.id)
  if (present && hasSameRouter(present, route)) return noChange(present)
  if (present) {
    const isRebound = present.device === route.device && namesSameNodes(clusterState, present, route.nodeIds ?? [])
    if (!isRebound) throw routeExists(network, present)
    return routerChange(store, clusterState, present, route)
  }
  checkRoute(clusterState, network, route)
  if (!hasRoom({ store, clusterState, tenant: network.tenant }, "routes", ROUTES_MAX))
    throw recordsExhausted("route", `${ROUTES_MAX} routes`)
  if (routesOn(store, network.id).length >= NETWORK_ROUTES_MAX)
    throw recordsExhausted("route", `${NETWORK_ROUTES_MAX} routes`, `network ${network.name}`)
  return partCreation(store, "routes", route)
}

/**
 * Returns the changes that give a stored route another router. The record is overwritten, so that no revision lacks the
 * route. Errors: see `checkRoute`.
 */
export function routerChange(
  store: Records,
  clusterState: ClusterState,
  present: RouteRecord,
  wanted: RouteRecord,
): Decision<RouteRecord> {
  const { origin, otherFiles, created } = present
  const route = { ...wanted, origin, otherFiles, created, updated: wanted.created }
  checkRoute(clusterState, readRecord(store, "networks", route.networkId)!, route)
  return partChange(store, "routes", route)
}

/** Writes the nodes' names into this node's routes that version 0.4.0 has stored. Call it before removing the node. */
export async function keepNodeNames(
  { store, clusterState, transactions }: ClusterContext,
  nodeId: string,
): Promise<void> {
  const lacksNames = ({ nodeIds, nodeNames }: RouteRecord) => nodeIds?.includes(nodeId) && nodeNames === undefined
  for (const { id } of [...clusterState().records("routes").values()].filter(lacksNames))
    await transactions.run([RULES_LOCK], () => {
      const route = readRecord(store, "routes", id)
      if (!route || !lacksNames(route)) return NO_CHANGE
      const nodeNames = nodesOfRoute(clusterState(), route).map(({ name }) => name)
      return { ...partChange(store, "routes", { ...route, nodeNames }), result: null }
    })
}

/**
 * Checks that a route fits its network, and that its nodes and its router may carry it. Errors: route_invalid (usage),
 * router_unsafe (conflict).
 */
export function checkRoute(clusterState: ClusterState, network: NetworkRecord, route: RouteRecord): void {
  checkRouteOn(network, route)
  for (const node of (route.nodeIds ?? []).map((id) => clusterState.get("nodes", id))) {
    if (node.state !== "member") throw routeInvalid(route.to, `node ${node.name} has left`, "see `ovl node ls`")
    if (!mayServe(node, network.tenant))
      throw routeInvalid(route.to, `node ${node.name} does not serve tenant ${network.tenant}`, "choose another node")
  }
  if (route.via !== undefined) checkRouters(clusterState, network.id, route.via)
  if (route.device !== undefined) checkUnusedOnLan(clusterState, network, route)
  const named = route.relay === undefined ? [] : [...clusterState.endpointsOfWorkload(route.relay, network.tenant)]
  if (!named.every(isRouterEndpoint))
    throw routeInvalid(route.to, `a workload has the name of its router, ${route.relay}`, "remove that workload")
}

/**
 * Refuses a route onto a LAN device if the network's subnet contains a node's address. The router namespace would
 * answer ARP on the LAN for an endpoint that has the same address as that node.
 */
function checkUnusedOnLan(clusterState: ClusterState, { name, subnets }: NetworkRecord, { to }: RouteRecord): void {
  const node = memberNodes(clusterState.nodes).find(({ address }) => subnetOfAddress(subnets, address))
  if (!node) return
  const why = `network ${name} contains the address ${node.address} of node ${node.name}`
  throw routeInvalid(to, why, "create the network with an unused part of the LAN as --subnet")
}

export function hasSameRouter(a: RouteRecord, b: RouteRecord): boolean {
  return a.via === b.via && a.device === b.device && a.nodeIds?.join() === b.nodeIds?.join()
}

function routeExists({ name }: NetworkRecord, present: RouteRecord): OvlError {
  return new OvlError("route_exists", `network ${name}: has a route ${describeRoute(present)} by another router`, {
    hint: `\`ovl route rm ${present.id}\` removes it, and its traffic then leaves another way; \`ovl apply\` replaces it without a moment in between`,
  })
}

export function routesOn(store: Records, networkId: string): RouteRecord[] {
  return recordsByIndex(store, "routes", keys.networkRoutesPrefix(networkId)).toArray()
}
