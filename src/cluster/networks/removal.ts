/** Removes a network's record, index entries, rules and routes, and with `force` its endpoints and services. */
import { ENDPOINTS_PER_CALL_MAX } from "../../base/limits.ts"
import { isWire, type NetworkRecord } from "../../model/network.ts"
import type { Compare, Operation } from "../../store/store.ts"
import { type ClusterContext, clusterRecord } from "../context.ts"
import { endpointRecord, removableAtOnce, removal } from "../endpoints/removal.ts"
import { stoppedContainer } from "../endpoints/errors.ts"
import { removeReservations, reservationsOn } from "../endpoints/reservations.ts"
import * as keys from "../../model/keys.ts"
import { type Decision, networkLock, NETWORKS_LOCK, RULES_LOCK, SERVICES_LOCK } from "../transactions.ts"
import { decode, deleteRecord, put, readVersioned, remove, versionedRecord } from "../records.ts"
import type { Params } from "../rpc/methods.ts"
import { NEW_NETWORKS_CURSOR, type NetworksCursor } from "./creation.ts"
import { routeRemoval, routesOn } from "../routing/routes.ts"
import { ruleRemoval, someRulesOn } from "../rules/rules.ts"
import { serviceRemoval, someServicesOn } from "../services/services.ts"
import { networkHasRoutes, networkHasRules, networkHasService, networkInUse, networkReserved } from "./errors.ts"
import { recordKey } from "../../model/resources.ts"
import { isRouteRelay } from "../../model/endpoint-kind.ts"
import { notFound } from "../../model/lookup.ts"
import type { Records } from "../draft.ts"

/**
 * With `force`, as many endpoints as fit are removed in the same commit, and any others in earlier commits.
 * Errors: network_not_found; network_in_use (conflict) unless `force`, and with `prune` for a reservation or a rule.
 */
export async function removeNetwork(
  context: ClusterContext,
  params: Params<"removeNetwork">,
): Promise<{ revision: number }> {
  const { store, transactions } = context
  for (;;) {
    const decided = await transactions.run([NETWORKS_LOCK, SERVICES_LOCK, RULES_LOCK, networkLock(params.id)], () =>
      decideRemoval(store, params),
    )
    if (decided.result !== "removed") continue
    await removeReservations(context, keys.networkReservationsPrefix(params.id))
    return { revision: decided.revision }
  }
}

/** `more`: a part is removed, decide again. */
export function decideRemoval(
  store: Records,
  { id, force, prune }: Params<"removeNetwork">,
): Decision<"removed" | "more"> {
  const { value: network, modRevision } = versionedRecord(store, "networks", id)
  if (!network) throw notFound("network", id)
  // An endpoint has an address of each family that the network has. On a wire, each MAC has a key.
  const index = isWire(network) ? keys.macsPrefix(id) : keys.addressesPrefix(id)
  const page = store.range(index, { limit: ENDPOINTS_PER_CALL_MAX })
  const ids = new Set(page.entries.map((entry) => decode<string>(entry)))
  const endpoints = [...ids].map((endpointId) => endpointRecord(store, endpointId))
  // The relay of a route goes with the route.
  const users = endpoints.filter((each) => !isRouteRelay(each))
  if (users.length > 0 && !force) throw networkInUse(store, network, users, page.more)
  const reserved = prune && reservationsOn(store, id).find(({ nodeId }) => nodeId !== prune.exceptNode)
  if (reserved) throw networkReserved(network, stoppedContainer(store, reserved))
  const services = someServicesOn(store, id)
  // One from labels ends with its members anyway.
  const kept = services.find(({ fromLabels }) => !fromLabels)
  if (kept && !force) throw networkHasService(network, kept.name)
  const rules = ruleRemoval(store, someRulesOn(store, id))
  const hasRules = rules.operations.length > 0
  const routes = routeRemoval(store, routesOn(store, id))
  const hasRoutes = routes.operations.length > 0
  if (prune && hasRoutes) throw networkHasRoutes(network)
  // After `compose down`, the next `compose up` would create it open.
  if (prune && (hasRules || (network.closed && prune.exceptNode !== null))) throw networkHasRules(network)
  if (services.length > 0) return { ...serviceRemoval(store, services), result: "more" }
  if (hasRules) return { ...rules, result: "more" }
  const first = removableAtOnce(endpoints)
  const more = page.more || first.length < endpoints.length || (hasRoutes && endpoints.length > 0)
  const emptied = removal(store, first, more ? [] : [id])
  const compare: Compare[] = [{ key: recordKey("networks", id), modRevision }, ...emptied.compare]
  if (more) return { compare, operations: emptied.operations, result: "more" }
  // After the endpoints, whose packets would leave another way in between.
  if (hasRoutes) return { ...routes, result: "more" }
  const removed = networkRemoval(store, network)
  return {
    compare: [...compare, ...rules.compare, ...routes.compare, ...removed.compare],
    operations: [...emptied.operations, ...removed.operations],
    result: "removed",
  }
}

/** The network itself. Its address cursor is compared, as creating an endpoint changes it. */
function networkRemoval(store: Records, network: NetworkRecord): { compare: Compare[]; operations: Operation[] } {
  const { kvPrefix } = clusterRecord(store)
  const addresses = readVersioned(store, keys.addressCursorKey(network.id))
  const networks = readVersioned<NetworksCursor>(store, keys.NETWORKS_CURSOR_KEY)
  const cursor = networks.value ?? NEW_NETWORKS_CURSOR
  return {
    compare: [
      { key: keys.addressCursorKey(network.id), modRevision: addresses.modRevision },
      { key: keys.NETWORKS_CURSOR_KEY, modRevision: networks.modRevision },
    ],
    operations: [
      ...deleteRecord("networks", network),
      remove(keys.addressCursorKey(network.id)),
      remove(keys.formerVipsKey(network.id)),
      remove(keys.formerGuestsKey(network.id)),
      put(keys.NETWORKS_CURSOR_KEY, { ...cursor, count: cursor.count - 1 }),
      remove(keys.dockerKey(kvPrefix, network.id)),
    ],
  }
}
