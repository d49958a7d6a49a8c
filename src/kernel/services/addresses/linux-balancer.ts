/** The `BalancerDriver` of this machine. */
import { BALANCER_TABLE, type BalancerState, type ObservedBalancer } from "../../../model/services/tables.ts"
import { BRIDGE_NAME, HOST_NAMESPACE, type NamespacePath, RESPONDER_NAME } from "../../../model/kernel/dataplane.ts"
import { link, neigh, type NetlinkSocket, route } from "../../../netlink/index.ts"
import { NetfilterSocket } from "../../../netlink/nfnetlink.ts"
import { allConnections, deleteConnections, flushConnections } from "../../firewall/conntrack.ts"
import { replaceTable } from "../../tables/table.ts"
import { contentChanges, contentDifference, NO_CONTENTS } from "../../tables/contents.ts"
import type { BalancerDriver } from "../../kernel.ts"
import type { NetworkTables } from "../../network-tables.ts"
import { namesOf } from "../../observe/links.ts"
import { requireBridgeFilter } from "./bridge-filter.ts"
import { baseTable, contentsOf } from "./rules.ts"
import { staleServiceConnections } from "./stale-connections.ts"

export function linuxBalancer(tables: NetworkTables): BalancerDriver {
  const access = { name: BALANCER_TABLE, code: "service_rules_refused" } as const
  return {
    requireBridgeFilter,
    observe: (ns) => tables.inside(ns, ({ socket }) => readBalancer(socket)),
    difference: (ns, state, isKnown) =>
      tables.difference(ns, access, isKnown, (socket) => contentDifference(socket, baseTable(), contentsOf(state))),
    write: (ns, state) => tables.replace(ns, access, state !== null, () => writeTable(ns, state)),
    change: (ns, before, after) =>
      tables.commit(ns, access, contentChanges(baseTable(), contentsOf(before), contentsOf(after))),
    deleteStaleConnections: (ns, families, current) =>
      deleteConnections(allConnections(families), staleServiceConnections(current), ns),
  }
}

/** Uses every module that services need. Call it in a temporary namespace. Throws if one is missing. */
export function tryBalancer(): void {
  const members = ["192.0.2.2", "192.0.2.3"].map((ip) => ({ ip, health: "passing" as const }))
  const ports = [{ port: 80, target: 80, protocol: "tcp" as const }]
  writeTable(HOST_NAMESPACE, { addresses: [{ vip: "192.0.2.1", mac: "", ports, members }], members: [] })
  if (!NetfilterSocket.use(HOST_NAMESPACE, flushConnections)) throw new Error("nf_conntrack_netlink is not available")
}

/** In one transaction; null removes the table. Throws `LinuxError`. */
function writeTable(ns: NamespacePath, state: BalancerState | null): void {
  if (state === null) replaceTable(ns, { ...baseTable(), chains: [] })
  else replaceTable(ns, baseTable(), contentChanges(baseTable(), NO_CONTENTS, contentsOf(state)))
}

function readBalancer(socket: NetlinkSocket): ObservedBalancer {
  const [bridge, responder] = [link.get(socket, BRIDGE_NAME), link.get(socket, RESPONDER_NAME)]
  const links = [bridge, responder].filter((each) => each !== null)
  const routes = bridge ? route.list(socket, { index: bridge.index }) : []
  return {
    responder: responder && {
      master: namesOf(links)(responder.master),
      up: responder.up,
      ipv6: responder.ipv6 ?? false,
    },
    neighbours: links.flatMap(({ index, name: device }) =>
      neigh
        .list(socket, { index })
        .flatMap(({ ip, mac, state }) => (state === "permanent" && mac ? { device, ip, mac } : [])),
    ),
    defaultRoutes: routes.flatMap(({ dst, via, family }) => (dst === "default" && via === null ? family : [])),
  }
}
