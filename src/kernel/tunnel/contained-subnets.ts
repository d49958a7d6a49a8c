/**
 * Keeps a secure network's packets off a workload's default route. A workload that loses its interface on that network,
 * as at every shutdown of its host, would otherwise send them unencrypted. An `unreachable` route with the highest
 * metric prevents that. The route belongs to no interface and stays for the life of the namespace, since programs go on
 * sending after a detach.
 */
import { nullOnErrno } from "../../linux/errno.ts"
import { parseSubnet, subnetsOverlap } from "../../model/addresses/ip.ts"
import type { NamespacePath } from "../../model/kernel/dataplane.ts"
import { LAST_METRIC } from "../../model/tunnel/addresses.ts"
import { RT_TABLE_MAIN } from "../../netlink/constants.ts"
import { NetlinkSocket, route, rule } from "../../netlink/index.ts"

/** The priorities of the routing rules, directly before the kernel's rule for the main table. */
const PRIORITY = { lookup: 32_764, refusal: 32_765 }

export function containSubnets(namespace: NamespacePath, subnets: readonly string[], keepsAdmitted = false): void {
  inNamespace(namespace, (socket) => {
    const admitted = keepsAdmitted ? containedByRule(socket) : []
    const batch = socket.batch()
    for (const dst of subnets) if (!admitted.includes(dst)) route.add(batch, routeOf(dst))
    // EOPNOTSUPP is the error for an IPv6 subnet on a kernel without IPv6.
    batch.commit(["EEXIST", "EOPNOTSUPP"])
  })
}

/**
 * Replaces the `unreachable` route of a contained subnet that overlaps a joined subnet by two routing rules. They
 * accept a route of the main table that is no wider than the contained or the joined subnet, and refuse the rest.
 */
export function admitSubnets(
  namespace: NamespacePath,
  subnets: readonly string[],
  which: "wider" | "overlapping",
): void {
  const widestFirst = subnets.map((subnet) => parseSubnet(subnet)).sort((a, b) => a.prefix - b.prefix)
  inNamespace(namespace, (socket) => {
    const byRoute = containedByRoute(socket)
    for (const dst of new Set([...byRoute, ...containedByRule(socket)])) {
      const contained = parseSubnet(dst)
      const overlapping = widestFirst.find((subnet) => subnetsOverlap(subnet, contained))
      if (!overlapping || (which === "wider" && overlapping.prefix >= contained.prefix)) continue
      const { family } = contained
      const suppressPrefix = Math.min(contained.prefix, overlapping.prefix) - 1
      const rules = socket.batch()
      rule.add(rules, { family, dst, table: RT_TABLE_MAIN, suppressPrefix, priority: PRIORITY.lookup })
      rule.add(rules, { family, dst, table: rule.UNREACHABLE, priority: PRIORITY.refusal })
      rules.commit(["EEXIST"])
      if (byRoute.includes(dst)) route.del(socket, routeOf(dst))
    }
  })
}

export function containedByRoute(socket: NetlinkSocket): string[] {
  const routes = route.list(socket).filter(({ type, metric }) => type === "unreachable" && metric === LAST_METRIC)
  return routes.map(({ dst }) => dst).filter((dst) => dst !== "default")
}

function containedByRule(socket: NetlinkSocket): string[] {
  const rules = [...rule.list(socket, 4), ...rule.list(socket, 6)]
  return rules.flatMap(({ dst, priority, table }) =>
    dst && priority === PRIORITY.refusal && table === rule.UNREACHABLE ? dst : [],
  )
}

function routeOf(dst: string): route.RouteSpec {
  return { dst, type: "unreachable", metric: LAST_METRIC }
}

/** Calls `change` with a socket in the namespace. Does nothing if the workload has ended or has no namespace yet. */
function inNamespace(namespace: NamespacePath, change: (socket: NetlinkSocket) => void): void {
  using socket = nullOnErrno(["ENOENT"], () => NetlinkSocket.open({ namespace }))
  if (socket) change(socket)
}
