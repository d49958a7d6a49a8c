/**
 * Plans the changes of a network: compares the wanted and the observed state and returns operations. It repairs instead
 * of recreating where the kernel allows it, and returns nothing if both states are equal.
 */
import {
  BRIDGE_NAME,
  FLOOD_MAC,
  mark,
  neighboursOf,
  type NetworkState,
  sameFlags,
  LOCAL_PORTS,
  VXLAN_NAME,
} from "../model/kernel/dataplane.ts"
import type { ObservedNetwork, ObservedVxlan } from "../model/kernel/observed.ts"
import type { Operation } from "../model/kernel/operation.ts"
import {
  addBridge,
  addFlood,
  addNetwork,
  addPort,
  addRows,
  addVxlan,
  disableIpv6,
  disableIpv6ByDefault,
  enableIpv6,
  markLoopback,
  removeFlood,
  removeNetwork,
  setSysctl,
  vxlanPortFlags,
} from "./operations.ts"
import { changeOf, NOT_OBSERVED, type ObservedInterfaces, planAddresses, planPorts } from "./plan-links.ts"

/** Returns the operations that bring a network into its desired state. A null `desired` removes the network. */
export function planNetwork(
  desired: NetworkState | null,
  observed: ObservedNetwork | null,
  interfaces: ObservedInterfaces = NOT_OBSERVED,
): Operation[] {
  if (desired === null) return observed === null ? [] : removeNetwork(observed.netns, linksOf(observed))
  if (observed === null) {
    return [...addNetwork(desired), ...[...desired.ports.values()].flatMap((port) => addPort(desired.netns, port))]
  }
  const ns = desired.netns
  const bridge = planBridge(desired, observed)
  const vxlan = planVxlan(desired, observed)
  const ports = { ns, master: BRIDGE_NAME, add: addPort.bind(null, ns) }
  const marked = observed.networkId === desired.networkId && observed.loopbackUp
  return [
    ...(observed.ipv6Off ? [] : [disableIpv6ByDefault(desired)]),
    ...observed.bridgeFilters.map((key): Operation => ({ op: "sysctl", ns, key, value: "0", remember: false })),
    ...(marked ? [] : [markLoopback(desired)]),
    ...bridge,
    ...vxlan.operations,
    ...planLocalPorts(desired, observed, vxlan.kept),
    ...planRows(desired, vxlan.kept ? observed : null),
    ...planPorts(ports, desired.ports, observed.ports, interfaces),
  ]
}

function linksOf(observed: ObservedNetwork): string[] {
  const names = observed.ports.filter((port) => port.endpointId !== null).map((port) => port.name)
  if (observed.vxlan) names.push(observed.vxlan.name)
  if (observed.bridge) names.push(observed.bridge.name)
  return names
}

function planBridge(desired: NetworkState, observed: ObservedNetwork): Operation[] {
  const { bridge } = observed
  if (bridge === null) return addBridge(desired)
  const ns = desired.netns
  if (bridge.kind !== "bridge" || bridge.multicastSnooping) {
    return [{ op: "link-del", ns, name: BRIDGE_NAME }, ...addBridge(desired)]
  }
  const change = changeOf(bridge, { alias: mark(desired.networkId), mac: desired.bridge.mac, mtu: desired.mtu })
  const isFiltered = desired.bridge.isFiltered ?? false
  const isFilterRight = isFiltered ? bridge.filtered?.length === 2 : !bridge.filtered
  return [
    ...(change ? [{ op: "link-set", ns, name: BRIDGE_NAME, ...change } as const] : []),
    ...(isFilterRight ? [] : [{ op: "link-set", ns, name: BRIDGE_NAME, isFiltered } as const]),
    ...planIpv6(ns, BRIDGE_NAME, desired.ipv6, bridge.ipv6),
    ...planAddresses(ns, BRIDGE_NAME, desired.bridge.addresses, bridge.addresses),
  ]
}

function planIpv6(ns: string, name: string, wanted: boolean, observed: boolean): Operation[] {
  if (wanted === observed) return []
  return wanted ? enableIpv6(ns, name) : [disableIpv6(ns, name)]
}

/** Plans the vxlan device. In the result, `kept` is false for a new device, which has no FDB or neighbour entries. */
function planVxlan(desired: NetworkState, observed: ObservedNetwork): { operations: Operation[]; kept: boolean } {
  const { vxlan } = observed
  if (vxlan === null) return { operations: addVxlan(desired), kept: false }
  const ns = desired.netns
  if (!isSameTunnel(desired, vxlan)) {
    return { operations: [{ op: "link-del", ns, name: VXLAN_NAME }, ...addVxlan(desired)], kept: false }
  }
  // A recreated bridge has no ports.
  const master = isBridgeRecreated(observed) ? null : vxlan.master
  const wanted = { alias: mark(desired.networkId), mac: desired.vxlan.mac, mtu: desired.mtu, master: BRIDGE_NAME }
  const change = changeOf({ ...vxlan, master }, wanted)
  const flags = vxlanPortFlags(desired)
  const flagsWrong =
    change?.master !== undefined || !sameFlags(vxlan.flags && { ...vxlan.flags, hairpin: false }, flags)
  const operations: Operation[] = []
  if (change) operations.push({ op: "link-set", ns, name: VXLAN_NAME, ...change })
  operations.push(...planIpv6(ns, VXLAN_NAME, desired.ipv6, vxlan.ipv6))
  if (flagsWrong) operations.push({ op: "port-set", ns, name: VXLAN_NAME, ...flags })
  return { operations, kept: true }
}

function isBridgeRecreated(observed: ObservedNetwork): boolean {
  const { bridge } = observed
  return bridge === null || bridge.kind !== "bridge" || bridge.multicastSnooping
}

/**
 * Narrows the source ports of a device from 0.5.0 or earlier, which the kernel takes from the namespace's local ports
 * (`udp_flow_src_port` in include/net/udp.h). The health checks of services need the whole range of those.
 */
function planLocalPorts({ netns, services }: NetworkState, observed: ObservedNetwork, isKept: boolean): Operation[] {
  const isNarrow = isKept && observed.vxlan?.usesLocalPorts === true && !services
  if (isNarrow === (observed.hasNarrowLocalPorts ?? false)) return []
  return [setSysctl(netns, LOCAL_PORTS.key, isNarrow ? LOCAL_PORTS.narrow : LOCAL_PORTS.kernelDefault)]
}

/** True if the properties that cannot be changed on an existing vxlan device are right. */
function isSameTunnel(desired: NetworkState, vxlan: ObservedVxlan): boolean {
  return (
    vxlan.kind === "vxlan" &&
    vxlan.vni === desired.vni &&
    vxlan.local === desired.vtep &&
    vxlan.port === desired.port &&
    !vxlan.learning &&
    vxlan.proxy === !desired.multicast
  )
}

/** Plans the FDB and neighbour entries. Deletions come first, since an address may have moved to another MAC. */
function planRows(desired: NetworkState, observed: ObservedNetwork | null): Operation[] {
  const ns = desired.netns
  if (observed === null) return addRows(desired)
  const name = VXLAN_NAME
  const deletions: Operation[] = []
  const additions: Operation[] = []
  const rightMacs = new Set<string>()
  const flooded = new Set<string>()
  for (const row of observed.fdb) {
    const peer = desired.peers.get(row.mac)
    if (row.mac === FLOOD_MAC) {
      if (desired.flood.has(row.dst)) flooded.add(row.dst)
      else deletions.push(removeFlood(ns, row.dst))
    } else if (peer === undefined || peer.vtep !== row.dst) {
      // An FDB entry with the wrong VTEP is deleted. The right entry is added below unless it exists.
      deletions.push({ op: "fdb-del", ns, name, mac: row.mac, dst: row.dst })
    } else if (row.permanent) rightMacs.add(row.mac)
  }
  for (const peer of desired.peers.values()) {
    if (!rightMacs.has(peer.mac)) additions.push({ op: "fdb-replace", ns, name, mac: peer.mac, dst: peer.vtep })
  }
  const pins = planPins(desired, observed)
  const neighbours = planNeighbours(desired, observed)
  const floods = [...desired.flood].filter((vtep) => !flooded.has(vtep)).map((vtep) => addFlood(ns, vtep))
  return [...deletions, ...neighbours.deletions, ...additions, ...pins, ...neighbours.additions, ...floods]
}

function planNeighbours(desired: NetworkState, observed: ObservedNetwork) {
  const ns = desired.netns
  const wanted = neighboursOf(desired)
  const deletions: Operation[] = []
  const additions: Operation[] = []
  const right = new Set<string>()
  for (const row of observed.neighbours) {
    const mac = wanted.get(row.ip)
    if (mac === undefined) {
      deletions.push({ op: "neigh-del", ns, name: VXLAN_NAME, ip: row.ip, mac: row.mac ?? "" })
    } else if (row.permanent && row.mac === mac) right.add(row.ip)
  }
  for (const [ip, mac] of wanted) {
    if (!right.has(ip)) additions.push({ op: "neigh-replace", ns, name: VXLAN_NAME, ip, mac })
  }
  return { deletions, additions }
}

/**
 * Plans the bridge's static FDB entries for peers. A vxlan port that left its bridge, or whose bridge was recreated,
 * has lost them.
 */
function planPins(desired: NetworkState, observed: ObservedNetwork): Operation[] {
  const ns = desired.netns
  const lost = isBridgeRecreated(observed) || observed.vxlan?.master !== BRIDGE_NAME
  const present = new Set(lost ? [] : observed.vxlan?.staticMacs)
  const operations: Operation[] = []
  for (const mac of present) {
    if (!desired.peers.get(mac)?.pinned) operations.push({ op: "fdb-del", ns, name: VXLAN_NAME, mac, dst: null })
  }
  for (const { mac, pinned } of desired.peers.values()) {
    if (pinned && !present.has(mac)) operations.push({ op: "fdb-replace", ns, name: VXLAN_NAME, mac, dst: null })
  }
  return operations
}
