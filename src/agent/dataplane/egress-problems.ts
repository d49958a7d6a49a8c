/** Describes the problems of the egress network that other programs have caused, and that ovl must not repair. */
import { parseSubnet, subnetsOverlap, subnetOfInterface, formatSubnet } from "../../model/addresses/ip.ts"
import { EGRESS_BRIDGE_NAME } from "../../model/kernel/dataplane.ts"
import type { HostFacts, Ipv6Facts } from "../../model/kernel/observed.ts"
import { CATCH_ALL_PREFIX_MAX, subnetsIn } from "../../overlay/egress-ipv4.ts"
import { egressIpv6Subnet } from "../../overlay/egress-ipv6.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

/** The hint for a route that overlaps the egress subnet. The route has to stay, because another program needs it. */
export const MOVE_EGRESS_HINT =
  "keep the route; remove all endpoints with egress on this node (`ovl stop`, `ovl detach`), then `ovl start` or attach them again: the next bridge takes a free subnet"

/** Reports other programs' routes and rules that divert the subnet of the bridge's `address`, such as `172.18.0.1/16`. */
export function egressConflicts(facts: Pick<HostFacts, "routes" | "egressDivertedTo">, address: string): Problem[] {
  const diverted = facts.egressDivertedTo ? [divertedReplies(facts.egressDivertedTo, address)] : []
  return [...overlappingRoutes(facts, address), ...diverted]
}

function divertedReplies(device: string, address: string): Problem {
  const subnet = formatSubnet(subnetOfInterface(address))
  return newProblem("egress_subnet_clash", {
    message: `a routing rule sends packets for the egress subnet ${subnet} to ${device}: workloads get no replies`,
    hint: `exempt the subnet: \`ip rule add to ${subnet} lookup main priority 1\``,
  })
}

function overlappingRoutes(facts: Pick<HostFacts, "routes">, address: string): Problem[] {
  const subnet = subnetOfInterface(address)
  return routeConflicts(facts.routes, address, (dst) =>
    subnetsIn(dst).some((target) => target.prefix > CATCH_ALL_PREFIX_MAX && subnetsOverlap(subnet, target)),
  )
}

/** Reports other programs' routes that overlap the subnet of the bridge's `address`, such as `fd6f:766c:6777:12::1/64`. */
export function ipv6Conflicts({ routes }: Pick<Ipv6Facts, "routes">, address: string): Problem[] {
  const own = egressIpv6Subnet(address)
  return routeConflicts(
    routes,
    address,
    (dst) => dst.includes(":") && subnetsOverlap(parseSubnet(dst), parseSubnet(own)),
  )
}

function routeConflicts(routes: HostFacts["routes"], address: string, isInSubnet: (dst: string) => boolean): Problem[] {
  return routes.flatMap(({ dst, via, device }): Problem[] => {
    if (device === EGRESS_BRIDGE_NAME || !isInSubnet(dst)) return []
    const route = `${dst}${via === null ? "" : ` via ${via}`}${device === null ? "" : ` dev ${device}`}`
    const message = `the route ${route} overlaps the egress subnet of ${EGRESS_BRIDGE_NAME}, ${address}`
    return [newProblem("egress_subnet_clash", { message, hint: MOVE_EGRESS_HINT })]
  })
}

/**
 * Reports endpoints without IPv6 egress. `missing` says why this host has none. It is null if the host has IPv6 egress
 * now, but did not when these endpoints were attached. `restart` is the advice to restart this host's daemon.
 */
export function noIpv6Egress(endpoints: readonly string[], missing: string | null, restart: string): Problem {
  const names = endpoints.length > 3 ? `${endpoints.length} endpoints` : endpoints.join(", ")
  return newProblem("no_ipv6_egress", {
    message: `${names}: no IPv6 egress: ${missing ?? "this host had none when they were attached"}`,
    hint: missing === null ? `attach them again, or ${restart}` : ipv6Hint(restart),
  })
}

/** Returns the hint that says what a host needs for IPv6 egress. */
export function ipv6Hint(restart: string): string {
  return `enable IPv6 (sysctl net.ipv6.conf.all.disable_ipv6=0), install ip6tables and ${restart}`
}
