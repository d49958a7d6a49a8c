/** Implements `Diagnostics` for the real kernel. */
import { existsSync, readFileSync } from "node:fs"
import { unlessRefused } from "../linux/errno.ts"
import { watchDelivery } from "../linux/net/ip-sockets.ts"
import { listeningProcesses, readConnections } from "../linux/net/listening-sockets.ts"
import { otherThanOwn, within } from "../linux/namespaces.ts"
import { link, NetlinkSocket, neigh, route } from "../netlink/index.ts"
import { NftTrace } from "../netlink/nft-trace.ts"
import { acceptQueue, listeningPorts, unaccepted } from "../netlink/sock-diag.ts"
import { findShortages } from "./causes/shortages.ts"
import { payload } from "./firewall/matches.ts"
import { chainAt, creationOf } from "./tables/table.ts"
import { hasPortmapRules } from "./firewall/portmap.ts"
import { rule, TRACE } from "./firewall/rule.ts"
import type { Diagnostics } from "./kernel.ts"
import { readSysctl } from "./sysctl.ts"

const CONNTRACK = "/proc/sys/net/netfilter/nf_conntrack"
/** The trace chains run before defragmentation and before the table `raw`. */
const TRACE_PRIORITY = -500

export const linuxDiagnostics: Diagnostics = {
  gateways: new Map(),

  route(ns, to, from, iif) {
    using socket = NetlinkSocket.open({ namespace: otherThanOwn(ns) })
    const found = route.get(socket, to, from, iif === undefined ? undefined : link.get(socket, iif)?.index)
    const device = found && link.get(socket, found.index)
    return device && { device: device.name, via: found.via, source: found.source, mtu: found.mtu ?? device.mtu }
  },

  neighbours(ns) {
    using socket = NetlinkSocket.open({ namespace: otherThanOwn(ns) })
    return neigh.list(socket).flatMap(({ ip, mac }) => (mac === null ? [] : { ip, mac }))
  },

  watchDelivery: (ns, family, pattern) => unlessRefused(() => watchDelivery(otherThanOwn(ns), family, pattern)),

  sysctl: (ns, key) => within(ns, () => readSysctl(key)),

  listeningPorts: (ns) => within(ns, listeningPorts),

  connections: (ns) => within(ns, readConnections),

  acceptQueue: (ns, addresses, port) => within(ns, () => acceptQueue(addresses, port)),

  unaccepted: (ns, port) => within(ns, () => unaccepted(port)),

  listeningProcesses,

  hasPortmapRules,

  trackedConnections() {
    const read = (name: string) => Number(readFileSync(`${CONNTRACK}_${name}`, "latin1"))
    return existsSync(`${CONNTRACK}_max`) ? { count: read("count"), max: read("max") } : null
  },

  shortages: () => findShortages(linuxDiagnostics),

  traceRules(ns, name, marks) {
    const rules = marks.map(({ offset, value }) => rule([payload("transport", offset, value)], TRACE, "ovl trace"))
    const hooks = ["prerouting", "output"] as const
    const chains = hooks.map((hook) => chainAt(hook, TRACE_PRIORITY, rules))
    return unlessRefused(() => new NftTrace(ns, creationOf({ family: "inet", name, chains }, true)))
  },

  async findCause(packets, send) {
    const { findCause } = await import("./causes/find-cause.ts")
    return findCause(linuxDiagnostics, packets, send)
  },
}
