/** Members send to a route's relay, and its port may send from their destinations. So only the route's nodes may have it. */
import { OvlError } from "../../base/errors.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import { isRouteRelay } from "../../model/endpoint-kind.ts"
import { foldName } from "../../model/names.ts"
import { recordKey } from "../../model/resources.ts"
import { RELAY_NAME_PATTERN } from "../../model/routing/route.ts"
import type { Compare, Store } from "../../store/store.ts"
import { allRecords } from "../records.ts"

type Claim = Pick<EndpointRecord, "networkId" | "nodeId" | "workload" | "owner">

/** For a new endpoint. Returns what must still hold at the commit. Errors: name_taken (conflict), forbidden. */
export function checkRelayClaim(store: Store, claim: Claim): Compare[] {
  const name = foldName(claim.workload)
  const routes = RELAY_NAME_PATTERN.test(name)
    ? [...allRecords(store, "routes")].filter(({ relay }) => relay === name)
    : []
  if (!isRouteRelay(claim)) {
    if (routes.length === 0) return []
    const hint = "choose another name"
    throw new OvlError("name_taken", `workload ${claim.workload}: the router of a route has this name`, { hint })
  }
  const route = routes.find(
    ({ networkId, nodeIds }) => networkId === claim.networkId && nodeIds?.includes(claim.nodeId),
  )
  if (!route) throw notRelay(claim)
  return [{ key: recordKey("routes", route.id), exists: true }]
}

/** No endpoint becomes a route's relay afterwards, and none stops being one. Errors: as `checkRelayClaim`. */
export function checkRelayChange(store: Store, before: Claim, after: Claim): void {
  const isRenamed = before.workload !== after.workload
  if (isRouteRelay(before) !== isRouteRelay(after) || (isRouteRelay(before) && isRenamed)) throw notRelay(after)
  // The index of ports has it.
  if (before.owner?.server?.port !== after.owner?.server?.port)
    throw new OvlError("forbidden", `endpoint ${after.workload}: the port of a WireGuard client cannot change`)
  if (isRenamed) checkRelayClaim(store, after)
}

function notRelay({ workload }: Claim): OvlError {
  return new OvlError("forbidden", `endpoint ${workload}: no route of its network has this router on this node`, {
    hint: "`ovl route ls` lists the routes with their nodes",
  })
}
