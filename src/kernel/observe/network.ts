/** Reads a network's hidden namespace: one dump for each kind of object. */
import { withNamespace } from "../../linux/namespaces.ts"
import {
  BRIDGE_NAME,
  markedId,
  type NamespacePath,
  type ObservedNetwork,
  type ObservedPort,
  type ObservedVxlan,
  VXLAN_NAME,
} from "../../model/dataplane.ts"
import { fdb, type Link, link, type NetlinkSocket, neigh } from "../../netlink/index.ts"
import { activeBridgeFilters } from "../bridge-filters.ts"
import type { BridgeScope } from "../kernel.ts"
import { readSysctl } from "../sysctl.ts"
import {
  type NameOf,
  addressesOf,
  flagsOf,
  hasIpv6,
  namesOf,
  observedBridge,
  observedPorts,
  staticRows,
  observedLink,
} from "./links.ts"

function observedVxlan(one: Link, nameOf: NameOf, rest: Pick<ObservedVxlan, "ipv6" | "staticMacs">): ObservedVxlan {
  const info = one.vxlan
  return {
    ...observedLink(one, nameOf),
    vni: info?.vni ?? 0,
    local: info?.local ?? null,
    port: info?.port ?? 0,
    learning: info?.learning ?? false,
    proxy: info?.proxy ?? false,
    flags: flagsOf(one),
    ...rest,
  }
}

/**
 * One port of a bridge, at the cost of one port; of its static rows only the one for `mac`. Null if there is no such
 * link.
 */
export function readPort(socket: NetlinkSocket, bridge: string, name: string, mac: string): ObservedPort | null {
  const one = link.get(socket, name)
  if (one === null) return null
  const master = one.master === null ? null : link.indexOf(socket, bridge)
  const nameOf: NameOf = (index) => (index !== null && index === master ? bridge : null)
  const row = one.master === null ? null : fdb.get(socket, { index: one.index, mac })
  return observedPorts([one], staticRows(row === null ? [] : [row]), nameOf)[0]!
}

/** The state of a hidden namespace. */
export function readNetwork(socket: NetlinkSocket, netns: NamespacePath, scope: BridgeScope): ObservedNetwork {
  const isWhole = scope === "whole"
  const links = isWhole
    ? link.list(socket)
    : ["lo", BRIDGE_NAME, VXLAN_NAME].flatMap((name) => link.get(socket, name) ?? [])
  const nameOf = namesOf(links)
  const loopback = links.find((one) => one.name === "lo")
  const bridge = links.find((one) => one.name === BRIDGE_NAME)
  const vxlan = links.find((one) => one.name === VXLAN_NAME)
  const rows = links.length > 1 ? fdb.list(socket, isWhole ? {} : { index: vxlan?.index }) : []
  const ports = links.filter((one) => one !== loopback && one !== bridge && one !== vxlan)
  const macs = staticRows(rows)
  const inside = withNamespace(netns, () => ({
    filters: activeBridgeFilters(),
    ipv6Off: readSysctl("net.ipv6.conf.default.disable_ipv6") !== "0",
    bridge: bridge !== undefined && hasIpv6(BRIDGE_NAME),
    vxlan: vxlan !== undefined && hasIpv6(VXLAN_NAME),
  }))
  return {
    netns,
    networkId: markedId(loopback?.alias ?? null),
    loopbackUp: loopback?.up ?? false,
    ipv6Off: inside.ipv6Off,
    bridgeFilters: inside.filters,
    bridge: bridge
      ? observedBridge(bridge, nameOf, { addresses: addressesOf(socket, bridge.index), ipv6: inside.bridge })
      : null,
    vxlan: vxlan ? observedVxlan(vxlan, nameOf, { ipv6: inside.vxlan, staticMacs: macs.get(vxlan.index) ?? [] }) : null,
    ports: observedPorts(ports, macs, nameOf),
    fdb: vxlan
      ? rows.flatMap(({ index, on, mac, dst, state }) =>
          index === vxlan.index && on === "self" && dst !== null
            ? [{ mac, dst, permanent: state === "permanent" }]
            : [],
        )
      : [],
    neighbours: vxlan ? readNeighbours(socket, vxlan.index) : [],
  }
}

function readNeighbours(socket: NetlinkSocket, index: number): ObservedNetwork["neighbours"] {
  return neigh
    .list(socket, { index })
    .flatMap(({ ip, mac, state }) => (state === "noarp" ? [] : [{ ip, mac, permanent: state === "permanent" }]))
}
