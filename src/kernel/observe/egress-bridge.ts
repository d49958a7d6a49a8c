/** Reads the egress bridge and its ports. */
import {
  EGRESS_BRIDGE_NAME,
  EGRESS_MARK,
  isEgressPort,
  type ObservedBridge,
  type ObservedEgress,
} from "../../model/dataplane.ts"
import { fdb, link, type NetlinkSocket } from "../../netlink/index.ts"
import type { BridgeScope } from "../kernel.ts"
import { readSysctl } from "../sysctl.ts"
import { addressesOf, hasIpv6, namesOf, observedBridge, observedPorts, staticRows } from "./links.ts"

export const ROUTE_LOCALNET_KEY = `net.ipv4.conf.${EGRESS_BRIDGE_NAME}.route_localnet`

export const EGRESS_ACCEPT_RA_KEY = `net.ipv6.conf.${EGRESS_BRIDGE_NAME}.accept_ra`

/** Placeholder for a missing egress bridge. */
export const MISSING_BRIDGE: ObservedBridge = {
  name: EGRESS_BRIDGE_NAME,
  kind: null,
  mac: "",
  mtu: 0,
  up: false,
  alias: EGRESS_MARK,
  master: null,
  addresses: [],
  multicastSnooping: false,
  ipv6: false,
}

/** The egress bridge in the host's namespace, or its remaining ports; null if there is neither. */
export function readEgress(socket: NetlinkSocket, scope: BridgeScope): ObservedEgress | null {
  const bridge = link.get(socket, EGRESS_BRIDGE_NAME)
  if (bridge === null) return scope === "whole" ? readStrayPorts(socket) : null
  if (bridge.kind !== "bridge") return null
  const ports = scope === "whole" ? link.list(socket, { master: bridge.index }) : []
  const nameOf = namesOf([bridge, ...ports])
  const rows = ports.length > 0 ? fdb.list(socket, { bridge: bridge.index }) : []
  const ipv6 = hasIpv6(EGRESS_BRIDGE_NAME)
  return {
    bridge: observedBridge(bridge, nameOf, { addresses: addressesOf(socket, bridge.index), ipv6 }),
    ipv6Off: !ipv6,
    acceptsRouterAdvertisements: ipv6 && readSysctl(EGRESS_ACCEPT_RA_KEY) !== "0",
    loopback: readSysctl(ROUTE_LOCALNET_KEY) === "1",
    ports: observedPorts(ports, staticRows(rows), nameOf),
  }
}

/** Ports whose bridge was deleted. */
function readStrayPorts(socket: NetlinkSocket): ObservedEgress | null {
  const ports = link.list(socket).filter(isEgressPort)
  return ports.length === 0
    ? null
    : { bridge: MISSING_BRIDGE, ipv6Off: true, loopback: false, ports: observedPorts(ports, new Map(), () => null) }
}
