/** Implements `ServicesDriver` for the real kernel. */
import type { ObservedServices } from "../../../model/services/tables.ts"
import { BRIDGE_NAME, HOST_NAMESPACE, RESPONDER_NAME } from "../../../model/kernel/dataplane.ts"
import { link, neigh, type NetlinkSocket, route } from "../../../netlink/index.ts"
import { NetfilterSocket } from "../../../netlink/nfnetlink.ts"
import { allConnections, flushConnections } from "../../firewall/conntrack.ts"
import type { ServicesDriver } from "../../kernel.ts"
import { namesOf } from "../../observe/links.ts"
import { countConnections } from "../count-connections.ts"
import { endConnections } from "../end-connections.ts"
import { requireBridgeFilter } from "./bridge-filter.ts"
import { baseTable, contentsOf } from "./rules.ts"
import { hasBaseRules, SlicedRepair } from "./sliced-repair.ts"
import { staleServiceConnections } from "./stale-connections.ts"
import { OwnedTable, type TableContext } from "../../tables/owned-table.ts"
import { networkTable } from "../../tables/network-table.ts"
import { namespaceNotFound } from "../../apply/errors.ts"

export function linuxServices(context: TableContext): ServicesDriver {
  const table = networkTable(context, baseTable(), "service_rules_refused")
  return {
    requireBridgeFilter,
    countConnections,
    observe(ns) {
      const observed = context.namespaces.with(ns, ({ socket }) => readServices(socket))
      if (observed === null) throw namespaceNotFound(ns)
      return observed
    },
    difference: (ns, state, isKnown) =>
      isKnown && table(ns).isVerified() ? [] : table(ns).difference(contentsOf(state)),
    write: (ns, state) => table(ns).replace(state && contentsOf(state)),
    change: (ns, before, after) => table(ns).change(contentsOf(before), contentsOf(after)),
    exists: (ns) => context.namespaces.with(ns, ({ ruleset }) => hasBaseRules(ruleset.socket)) === true,
    isVerified: (ns) => table(ns).isVerified(),
    *repairInSteps(ns, state, isMissing, isWanted) {
      // The table is marked as verified before the repair, so that another program's change during the repair revokes
      // that mark.
      context.namespaces.with(ns, ({ ruleset }) => ruleset.setVerified(table(ns).name, ruleset.socket.generation()))
      using socket = NetfilterSocket.open(ns)
      return yield* new SlicedRepair(table(ns), socket, isWanted).run(state, isMissing)
    },
    deleteStaleConnections: (ns, families, current) =>
      endConnections(allConnections(families), staleServiceConnections(current), ns),
  }
}

/** Uses every kernel module that services need, and throws if a module is missing. Call it in a temporary namespace. */
export function tryServices(): void {
  const members = ["192.0.2.2", "192.0.2.3"].map((ip) => ({ ip, health: "passing" as const }))
  const ports = [{ port: 80, target: 80, protocol: "tcp" as const }]
  const contents = contentsOf({ addresses: [{ vip: "192.0.2.1", mac: "", ports, members }], members: [] })
  new OwnedTable(HOST_NAMESPACE, baseTable()).replace(contents)
  if (!NetfilterSocket.use(HOST_NAMESPACE, flushConnections)) throw new Error("nf_conntrack_netlink is not available")
}

function readServices(socket: NetlinkSocket): ObservedServices {
  const bridge = link.get(socket, BRIDGE_NAME)
  const responder = link.get(socket, RESPONDER_NAME)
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
