/**
 * Published ports do not reach a member whose default route is a network's `--router`: its replies would leave there.
 */
import type { EndpointRecord } from "../endpoints/endpoint.ts"
import type { NetworkRecord } from "../networks/network.ts"
import { isDefaultRoute, isRouter } from "../routing/router-routes.ts"
import { unpublishableKind } from "./unusable-members.ts"
import { newProblem, type Problem } from "../problem.ts"
import { listOf } from "../../base/name-list.ts"

/** The most members that one warning names. */
const NAMED_MAX = 3

/**
 * Returns a warning if published ports cannot reach the service's `members`, because they route through a `--router`.
 */
export function behindRouterWarnings(
  network: Pick<NetworkRecord, "name" | "routers">,
  service: { name: string; publish?: readonly unknown[] },
  members: readonly EndpointRecord[],
): Problem[] {
  if (!network.routers?.length || !service.publish?.length) return []
  // A container's record lacks the routes that its runtime sets, so one without egress is assumed to use the router.
  const isBehind = ({ ip, ip6, routes = [], owner, egress }: EndpointRecord) =>
    routes.some(isDefaultRoute) || (owner !== undefined && !egress && !isRouter(network, [ip, ip6]))
  const names = members
    .filter((member) => isBehind(member) && unpublishableKind(member) === null)
    .map(({ name }) => name)
    .sort()
  if (members.length > 0 && names.length === 0) return []
  const named = names.length > 0 ? `: ${listOf(names, NAMED_MAX)}` : ""
  const message = `service ${service.name}: its published ports do not reach members whose default route is the --router of network ${network.name}${named}`
  const hint = `publish the port at the router, and let that forward it; or create the network without --router, then: ovl route add ${network.name} --to default --via ROUTER`
  return [newProblem("service_member_unreachable", { message, hint })]
}
