/** Published ports do not reach a member whose default route is a network's `--router`: its replies would leave there. */
import type { EndpointRecord } from "../endpoint.ts"
import type { NetworkRecord } from "../network.ts"
import type { Problem } from "../node.ts"
import { isDefaultRoute, isRouter } from "../routes.ts"

/** Members that one warning names. */
const NAMED_MAX = 3

/** For the answer to a change of a service. `members` are the endpoints that it selects. */
export function behindRouterWarnings(
  network: Pick<NetworkRecord, "name" | "routers">,
  service: { name: string; publish?: readonly unknown[] },
  members: readonly EndpointRecord[],
): Problem[] {
  if (!network.routers?.length || !service.publish?.length) return []
  // The record of a container lacks the routes that its runtime sets.
  const isBehind = ({ ip, ip6, routes = [], owner, egress }: EndpointRecord) =>
    routes.some(isDefaultRoute) || (owner !== undefined && !egress && !isRouter(network, [ip, ip6]))
  const names = members
    .filter(isBehind)
    .map(({ name }) => name)
    .sort()
  if (members.length > 0 && names.length === 0) return []
  const others = names.length > NAMED_MAX ? `, and ${names.length - NAMED_MAX} more` : ""
  const named = names.length > 0 ? `: ${names.slice(0, NAMED_MAX).join(", ")}${others}` : ""
  const message = `service ${service.name}: its published ports do not reach members whose default route is the --router of network ${network.name}${named}`
  const hint = `publish the port at the router, and let that forward it; or create the network without --router, then: ovl route add ${network.name} --to default --via ROUTER`
  return [{ code: "service_member_unreachable", message, hint, level: "warning" }]
}
