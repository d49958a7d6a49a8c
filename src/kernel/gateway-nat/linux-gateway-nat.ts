/**
 * Makes a network's namespace the router of its containers. Each container has a routing table that leads to its own
 * egress interface. Other endpoints have none, and are not routed.
 */
import { type Family, familyOf, hostPrefix } from "../../model/addresses/ip.ts"
import { BRIDGE_NAME, deviceSysctl, type NamespacePath } from "../../model/kernel/dataplane.ts"
import type { GatewayPath } from "../../model/kernel/gateway-nat.ts"
import { FORWARDING_KEYS } from "../../model/workloads/sysctls.ts"
import { link, type NetlinkSocket, route, rule } from "../../netlink/index.ts"
import { FAMILIES } from "../../packets/fields.ts"
import type { GatewayNatDriver } from "../drivers.ts"
import { ensureObjects, type NamespaceObject, sysctlObject } from "../namespaces/objects.ts"
import { OwnedTable, type TableContext } from "../tables/owned-table.ts"
import { NAT_TABLE, natContents } from "./table.ts"

/** A container's routing table has this number plus the index of its egress interface. */
const TABLE_BASE = 1_000
/** The rules precede the main table, in which services have a default route. */
const PRIORITY = { subnets: 100, containers: 101, others: 102 }

type IndexedPath = GatewayPath & { index: number }

export function linuxGatewayNat(context: TableContext): GatewayNatDriver {
  return (ns, wanted, mayRemove) =>
    context.namespaces.with(ns, ({ socket }) => {
      const indexes = new Map(link.list(socket).map(({ name, index }) => [name, index]))
      const paths = wanted.flatMap((path) =>
        indexes.has(path.device) ? { ...path, index: indexes.get(path.device)! } : [],
      )
      const table = new OwnedTable(ns, NAT_TABLE, { context })
      const contents = natContents(paths)
      const onlyAdds = !mayRemove && table.difference(contents) !== null
      if (onlyAdds) table.changeElements(new Map(), contents.elements)
      const written = !onlyAdds && table.ensure(contents) ? [`table ${table.name}`] : []
      for (const family of FAMILIES) {
        const own = paths.filter(({ address }) => familyOf(address) === family)
        const objects = [...routeObjects(socket, family, own), ...ruleObjects(socket, family, own, mayRemove)]
        written.push(...ensureObjects([...objects, ...sysctlObjects(ns, family, own)]))
      }
      return written
    }) ?? []
}

function routeObjects(socket: NetlinkSocket, family: Family, paths: readonly IndexedPath[]): NamespaceObject[] {
  const defaults = route
    .list(socket, { table: "all" })
    .filter((each) => each.family === family && each.dst === "default")
  return paths.map(({ device, index, via }) => {
    const table = TABLE_BASE + index
    return {
      name: `default route via ${via} dev ${device}`,
      isCorrect: () => defaults.some((each) => each.table === table && each.via === via),
      write: () => {
        route.replace(socket, { dst: via, index, table })
        route.replace(socket, { dst: "default", via, index, table })
      },
    }
  })
}

function ruleObjects(socket: NetlinkSocket, family: Family, paths: readonly IndexedPath[], mayRemove: boolean) {
  const ofContainers = paths.flatMap(({ address, index }) => {
    const target = { family, priority: PRIORITY.containers, table: TABLE_BASE + index }
    return [
      { ...target, device: BRIDGE_NAME, source: hostPrefix(address) },
      { ...target, device: "lo", mark: index, mask: 0xffff_ffff },
    ]
  })
  const shared = [
    { family, priority: PRIORITY.subnets, table: route.MAIN_TABLE, suppressPrefix: 0 },
    { family, priority: PRIORITY.others, table: rule.UNREACHABLE, device: BRIDGE_NAME },
  ]
  const keyOf = ({ priority, table, device }: { priority: number; table: number; device?: string | null }) =>
    `IPv${family} routing rule ${priority} iif ${device ?? "any"} table ${table}`
  const installed = new Map(rule.list(socket, family).map((each) => [keyOf(each), each]))
  const wanted = new Map([...(paths.length > 0 ? shared : []), ...ofContainers].map((each) => [keyOf(each), each]))
  const missing = [...wanted].filter(([name]) => !installed.has(name))
  const surplus = [...installed].filter(([name, { priority }]) => priority === PRIORITY.containers && !wanted.has(name))
  const change = (name: string, write: () => void): NamespaceObject => ({ name, isCorrect: () => false, write })
  return [
    ...missing.map(([name, spec]) => change(name, () => rule.add(socket, spec))),
    ...(mayRemove ? surplus : []).map(([name, { priority, table, device }]) =>
      change(name, () => rule.del(socket, { family, priority, table, device: device ?? undefined })),
    ),
  ]
}

/** A new namespace inherits the host's reverse path filter, which would find no route to the outside. */
function sysctlObjects(ns: NamespacePath, family: Family, paths: readonly GatewayPath[]): NamespaceObject[] {
  if (paths.length === 0) return []
  const unfiltered = family === 4 ? ["all", "default", BRIDGE_NAME, ...paths.map(({ device }) => device)] : []
  return [
    ...unfiltered.map((device) => sysctlObject(ns, deviceSysctl(4, device, "rp_filter"), "0")),
    // Each egress interface would otherwise answer ARP for the addresses of all others.
    sysctlObject(ns, deviceSysctl(4, "all", "arp_ignore"), "1"),
    sysctlObject(ns, `net.ipv${family}.fwmark_reflect`, "1"),
    sysctlObject(ns, FORWARDING_KEYS[family], "1"),
  ]
}
