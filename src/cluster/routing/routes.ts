/** Adds and removes routes. They share the lock of the rules, with which `apply` and a network's removal change them. */
import { createHash } from "node:crypto"
import { OvlError } from "../../base/errors.ts"
import { subnetOfAddress } from "../../model/addresses/network-subnets.ts"
import { isRouteRelay } from "../../model/endpoint-kind.ts"
import type { Catalog } from "../../model/catalog.ts"
import * as keys from "../../model/keys.ts"
import { notFound } from "../../model/lookup.ts"
import type { NetworkRecord } from "../../model/network.ts"
import { recordKey } from "../../model/resources.ts"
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
import { mayServe } from "../../model/tenant.ts"
import { type ClusterContext, timestamp } from "../context.ts"
import type { Records } from "../draft.ts"
import type { Changes } from "../endpoints/removal.ts"
import { requireOfMembers } from "../nodes/node-records.ts"
import { changeCount, recordsExhausted } from "../record-limits.ts"
import { deleteRecord, readRecord, recordsByIndex, writeRecord } from "../records.ts"
import type { Answer, Params } from "../rpc/methods.ts"
import { hasRoom } from "../tenants/quotas.ts"
import { type Decision, NODES_LOCK, RULES_LOCK } from "../transactions.ts"
import { checkRouters } from "./router-networks.ts"

const RELAY_ID_CHARS = 8

/** A network has one route for each destination and selector. Errors: node_not_found. */
export function newRoute(catalog: Catalog, networkId: string, settings: RouteSettings, created: string): RouteRecord {
  const { nodes, ...rest } = settings
  const common = { id: digest([networkId, rest.to, rest.from], ROUTE_ID_CHARS), networkId, ...rest, created }
  if (nodes === undefined) return common
  const nodeIds = [...new Set(nodes.map((each) => catalog.get("nodes", each).id))]
  return { ...common, nodeIds, relay: `route-${digest([networkId, nodeIds.toSorted(), rest.device], RELAY_ID_CHARS)}` }
}

function digest(values: readonly unknown[], chars: number): string {
  return createHash("sha256").update(JSON.stringify(values)).digest("hex").slice(0, chars)
}

/**
 * Returns an equal route that exists. Errors: those of `routeSettings`; network_not_found, node_not_found, route_exists,
 * records_exhausted, nodes_too_old.
 */
export async function addRoute(
  { store, catalog, transactions, clock }: ClusterContext,
  { networkId, ...request }: Params<"addRoute">,
): Promise<Answer<"addRoute">> {
  const settings = routeSettings(request)
  // Under the first lock no older node joins between the check and the commit.
  const { result, revision } = await transactions.run([NODES_LOCK, RULES_LOCK], () =>
    decideRoute(store, catalog(), newRoute(catalog(), networkId, settings, timestamp(clock))),
  )
  return { route: result, revision }
}

export function decideRoute(store: Records, catalog: Catalog, route: RouteRecord): Decision<RouteRecord> {
  requireOfMembers(store, "network_routes", "route add")
  const network = readRecord(store, "networks", route.networkId)
  if (!network) throw notFound("network", route.networkId)
  const present = readRecord(store, "routes", route.id)
  if (present && !hasSameRouter(present, route)) throw routeExists(network, present)
  if (present) return { compare: [], operations: [], result: present }
  checkRoute(catalog, network, route)
  const count = changeCount(store, "routes", 1)
  if (!hasRoom({ store, catalog, tenant: network.tenant }, "routes", ROUTES_MAX))
    throw recordsExhausted("route", `${ROUTES_MAX} routes`)
  if (routesOn(store, network.id).length >= NETWORK_ROUTES_MAX)
    throw recordsExhausted("route", `${NETWORK_ROUTES_MAX} routes`, `network ${network.name}`)
  return {
    compare: [{ key: recordKey("networks", network.id), exists: true }, count.compare],
    operations: [...writeRecord("routes", route), count.operation],
    result: route,
  }
}

/** Overwrites the stored route with this id, so that no revision lacks it. Errors: those of `checkRoute`. */
export function routerChange(store: Records, catalog: Catalog, route: RouteRecord): Changes {
  checkRoute(catalog, readRecord(store, "networks", route.networkId)!, route)
  const count = changeCount(store, "routes", 0)
  return { compare: [count.compare], operations: [...writeRecord("routes", route), count.operation] }
}

/** Errors: route_invalid (usage), router_unsafe (conflict). */
export function checkRoute(catalog: Catalog, network: NetworkRecord, route: RouteRecord): void {
  checkRouteOn(network, route)
  for (const node of (route.nodeIds ?? []).map((id) => catalog.get("nodes", id))) {
    if (node.state !== "member") throw routeInvalid(route.to, `node ${node.name} has left`, "see `ovl node ls`")
    if (!mayServe(node, network.tenant))
      throw routeInvalid(route.to, `node ${node.name} does not serve tenant ${network.tenant}`, "choose another node")
  }
  if (route.via !== undefined) checkRouters(catalog, network.id, route.via)
  if (route.device !== undefined) checkUnusedOnLan(catalog, network, route)
  const named = route.relay === undefined ? [] : [...catalog.endpointsOfWorkload(route.relay, network.tenant)]
  if (!named.every(isRouteRelay))
    throw routeInvalid(route.to, `a workload has the name of its router, ${route.relay}`, "remove that workload")
}

/** The relay would answer ARP for a member with a node's address. */
function checkUnusedOnLan(catalog: Catalog, { name, subnets }: NetworkRecord, { to }: RouteRecord): void {
  const node = catalog.nodes
    .values()
    .find(({ state, address }) => state === "member" && subnetOfAddress(subnets, address))
  if (!node) return
  const why = `network ${name} contains the address ${node.address} of node ${node.name}`
  throw routeInvalid(to, why, "create the network with an unused part of the LAN as --subnet")
}

export function hasSameRouter(a: RouteRecord, b: RouteRecord): boolean {
  return a.via === b.via && a.device === b.device && a.nodeIds?.join() === b.nodeIds?.join()
}

function routeExists({ name }: NetworkRecord, present: RouteRecord): OvlError {
  return new OvlError("route_exists", `network ${name}: has a route ${describeRoute(present)} by another router`, {
    hint: `ovl route rm ${present.id} removes it; ovl apply replaces it without a moment in between`,
  })
}

/** Errors: route_not_found. */
export function removeRoute(
  { store, transactions }: ClusterContext,
  { id }: Params<"removeRoute">,
): Promise<Answer<"removeRoute">> {
  return transactions.change([RULES_LOCK], () => {
    const route = readRecord(store, "routes", id)
    if (!route) throw notFound("route", id)
    return { ...routeRemoval(store, [route]), result: null }
  })
}

/** Every change of a route rewrites their count, so no other comparison is needed. */
export function routeRemoval(store: Records, routes: readonly RouteRecord[]): Changes {
  const count = changeCount(store, "routes", -routes.length)
  const operations = routes.flatMap((each) => deleteRecord("routes", each))
  return { compare: [count.compare], operations: routes.length > 0 ? [...operations, count.operation] : [] }
}

export function routesOn(store: Records, networkId: string): RouteRecord[] {
  return recordsByIndex(store, "routes", keys.networkRoutesPrefix(networkId)).toArray()
}
