/** Removes a network's record, index entries, rules, routes and names, and with `force` its endpoints and services. */
import { ENDPOINTS_PER_CALL_MAX } from "../../base/limits.ts"
import { hasNoSubnet, type NetworkRecord } from "../../model/networks/network.ts"
import type { Compare, Operation } from "../../store/store.ts"
import { type ClusterContext, clusterRecord } from "../context.ts"
import { endpointRecord, removableAtOnce, removal } from "../endpoints/removal.ts"
import { stoppedContainer } from "../endpoints/errors.ts"
import { removeReservations, reservationsOn } from "../endpoints/reservations.ts"
import * as keys from "../../model/store/keys.ts"
import { partRemoval } from "../network-parts.ts"
import { type Decision, networkLock, NETWORKS_LOCK, RULES_LOCK, SERVICES_LOCK } from "../transactions.ts"
import {
  decode,
  deleteRecord,
  entriesWithPrefix,
  existingRecord,
  put,
  readRecord,
  readVersioned,
  remove,
  unchangedKey,
  unchangedRecord,
} from "../records.ts"
import type { Params } from "../rpc/methods.ts"
import { NEW_NETWORKS_CURSOR, type NetworksCursor } from "./creation.ts"
import { rememberCursor } from "./former-cursors.ts"
import { routesOn } from "../routing/routes.ts"
import { hasLastingRules, someRulesOn } from "../rules/rules.ts"
import { serviceRemoval, someServicesOn } from "../services/services.ts"
import { keptByPrune, networkWasMadeSecure, refuseIfUsed } from "./errors.ts"
import { nodeName } from "../nodes/nodes.ts"
import type { Records } from "../draft.ts"
import { isClosedBeyondOptions } from "../../model/networks/closing-options.ts"
import { namesOn } from "../dns/names.ts"
import { rememberClosings } from "./former-closings.ts"
import { rememberSettings, settingsRemoval } from "./former-settings.ts"

/**
 * Removes a network. If `force` is set, as many endpoints as fit are removed in the same commit, and any others in
 * earlier commits. Errors: network_not_found; network_in_use (conflict) unless `force` is set, and with `prune` also
 * for a reservation, a rule, or a network that was made secure.
 */
export async function removeNetwork(
  context: ClusterContext,
  params: Params<"removeNetwork">,
): Promise<{ revision: number }> {
  const { store, transactions } = context
  for (;;) {
    const decided = await transactions.run([NETWORKS_LOCK, SERVICES_LOCK, RULES_LOCK, networkLock(params.id)], () => {
      const network = readRecord(store, "networks", params.id)
      if (params.prune?.exceptNode === null && network?.wasUnencrypted) throw networkWasMadeSecure(network)
      return decideRemoval(store, params)
    })
    if (decided.result !== "removed") continue
    await removeReservations(context, keys.networkReservationsPrefix(params.id))
    return { revision: decided.revision }
  }
}

/**
 * Decides the next commit of a network's removal. The result `more` means that the commit removes only some of the
 * network's services, rules, names, endpoints or routes, and the caller must decide again.
 */
export function decideRemoval(
  store: Records,
  { id, force, prune }: Params<"removeNetwork">,
): Decision<"removed" | "more"> {
  const network = existingRecord(store, "networks", id)
  // The address index lists all endpoints, because each has an address of every family of the network. On a network
  // without a subnet, the MAC index lists them instead.
  const index = hasNoSubnet(network) ? keys.macsPrefix(id) : keys.addressesPrefix(id)
  const page = store.range(index, { limit: ENDPOINTS_PER_CALL_MAX })
  const ids = new Set(page.entries.map((entry) => decode<string>(entry)))
  const endpoints = [...ids].map((endpointId) => endpointRecord(store, endpointId))
  const services = someServicesOn(store, id)
  if (!force) refuseIfUsed(network, { endpoints, more: page.more, services }, (nodeId) => nodeName(store, nodeId))
  const reserved = prune && reservationsOn(store, id).find(({ nodeId }) => nodeId !== prune.exceptNode)
  if (reserved) throw keptByPrune(network, `${stoppedContainer(store, reserved)} needs it`)
  const rules = partRemoval(store, "rules", someRulesOn(store, id))
  const hasRules = rules.operations.length > 0
  const routes = partRemoval(store, "routes", routesOn(store, id))
  const hasRoutes = routes.operations.length > 0
  if (prune && hasRoutes) throw keptByPrune(network, "has routes")
  const names = partRemoval(store, "names", namesOn(store, id))
  const hasNames = names.operations.length > 0
  if (prune && hasNames) throw keptByPrune(network, "has DNS records or zones")
  // A prune keeps a network that has rules or is closed: after `compose down`, the next `compose up` would create the
  // network open. Driver options and labels do not keep it, because they come back with the project.
  if (prune && (hasLastingRules(store, id) || (isClosedBeyondOptions(network) && prune.exceptNode !== null)))
    throw keptByPrune(network, "is closed or has rules")
  // Only Docker's removal names a node.
  const remembered = prune?.exceptNode ? rememberSettings(store, network) : []
  if (services.length > 0) return { ...serviceRemoval(store, services), result: "more" }
  if (hasRules) return { ...rules, result: "more" }
  if (hasNames) return { ...names, result: "more" }
  const first = removableAtOnce(endpoints)
  const more = page.more || first.length < endpoints.length || (hasRoutes && endpoints.length > 0)
  const emptied = removal(store, first, more ? [] : [id])
  const compare: Compare[] = [unchangedRecord(store, "networks", id), ...emptied.compare]
  if (more) return { compare, operations: emptied.operations, result: "more" }
  // Routes are removed after the endpoints, whose packets would otherwise take another route in between.
  if (hasRoutes) return { ...routes, result: "more" }
  const removed = networkRemoval(store, network)
  return {
    compare: [...compare, ...rules.compare, ...routes.compare, ...names.compare, ...removed.compare],
    operations: [
      ...emptied.operations,
      ...removed.operations,
      ...(remembered.length > 0 ? remembered : settingsRemoval(store, network)),
      ...(force ? rememberCursor(store, network, first) : []),
    ],
    result: "removed",
  }
}

/**
 * Returns the changes that remove the network's own keys. They compare its address cursor, which every creation of an
 * endpoint changes.
 */
function networkRemoval(store: Records, network: NetworkRecord): { compare: Compare[]; operations: Operation[] } {
  const { kvPrefix } = clusterRecord(store)
  const networks = readVersioned<NetworksCursor>(store, keys.NETWORKS_CURSOR_KEY)
  const cursor = networks.value ?? NEW_NETWORKS_CURSOR
  return {
    compare: [unchangedKey(store, keys.addressCursorKey(network.id)), networks.unchanged],
    operations: [
      ...deleteRecord("networks", network),
      ...rememberClosings(store, network),
      remove(keys.addressCursorKey(network.id)),
      remove(keys.formerVipsKey(network.id)),
      remove(keys.formerGuestsKey(network.id)),
      remove(keys.formerWorkloadsKey(network.id)),
      ...Array.from(entriesWithPrefix(store, keys.serverConfigsPrefix(network.id)), ({ key }) => remove(key)),
      put(keys.NETWORKS_CURSOR_KEY, { ...cursor, count: cursor.count - 1 }),
      remove(keys.dockerKey(kvPrefix, network.id)),
    ],
  }
}
