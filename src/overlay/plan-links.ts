/** Plans the repairs of links, addresses and bridge ports, for hidden namespaces and the egress bridge. */
import { mark, type NamespacePath, type PortState, sameFlags } from "../model/dataplane.ts"
import type { ObservedInterface, ObservedLink, ObservedPort } from "../model/observed.ts"
import type { LinkChange, Operation } from "../model/operation.ts"
import { addRoute, enableIpv6, isIpv6Text, limitRate } from "./operations.ts"

/** The bridge, and the operations that create a port of it. */
export interface PortBridge {
  ns: NamespacePath
  master: string
  add: (port: PortState) => Operation[]
}

/**
 * Deletes unwanted ports first, since their names may be needed, then repairs existing ports and creates missing ones.
 * Links without ovl's mark are left alone.
 */
export function planPorts(
  bridge: PortBridge,
  desired: ReadonlyMap<string, PortState>,
  observed: readonly ObservedPort[],
  interfaces: ReadonlyMap<string, ObservedInterface | null>,
): Operation[] {
  const deletions: Operation[] = []
  const repairs: Operation[] = []
  const present = new Set<string>()
  for (const port of observed) {
    const id = port.endpointId ?? ownerOfUnmarked(port, desired)
    if (id === null) continue
    const wanted = desired.get(id)
    const farEnd = interfaces.get(id)
    if (wanted === undefined || port.name !== wanted.device || farEnd === null || present.has(id)) {
      deletions.push({ op: "link-del", ns: bridge.ns, name: port.name })
      continue
    }
    present.add(id)
    repairs.push(...repairPort(bridge, wanted, port))
    if (farEnd !== undefined) repairs.push(...planInterface(wanted, farEnd))
  }
  const additions: Operation[] = []
  for (const [id, port] of desired) if (!present.has(id)) additions.push(...bridge.add(port))
  return [...deletions, ...repairs, ...additions]
}

/** The endpoint of a port whose mark was removed, identified by name and MAC. */
function ownerOfUnmarked(port: ObservedPort, desired: ReadonlyMap<string, PortState>): string | null {
  for (const [id, wanted] of desired) if (wanted.device === port.name && wanted.mac === port.mac) return id
  return null
}

function repairPort(bridge: PortBridge, wanted: PortState, observed: ObservedPort): Operation[] {
  const { ns } = bridge
  const name = wanted.device
  const operations: Operation[] = []
  const { endpointId, mac, workload } = wanted
  const change = changeOf(observed, { alias: mark(endpointId), mac, mtu: workload.mtu, master: bridge.master })
  if (change) operations.push({ op: "link-set", ns, name, ...change })
  if (observed.qdisc === undefined) operations.push(...limitRate(ns, name, wanted.bandwidth?.ingress))
  // A port that leaves a bridge loses its flags and rows.
  const rejoined = change?.master !== undefined
  if (rejoined || !sameFlags(observed.flags, wanted.flags))
    operations.push({ op: "port-set", ns, name, ...wanted.flags })
  for (const mac of observed.staticMacs) {
    if (!rejoined && mac !== wanted.workload.mac) operations.push({ op: "fdb-del", ns, name, mac, dst: null })
  }
  if (rejoined || !observed.staticMacs.includes(wanted.workload.mac)) {
    operations.push({ op: "fdb-replace", ns, name, mac: wanted.workload.mac, dst: null })
  }
  return operations
}

/** Repairs a workload's interface. Addresses and routes that the workload added are kept. */
function planInterface(port: PortState, observed: ObservedInterface): Operation[] {
  const { endpointId, workload: wanted } = port
  const { netns: ns, ifname: name } = wanted
  const operations = observed.qdisc === undefined ? limitRate(ns, name, port.bandwidth?.egress) : []
  const change = changeOf(observed, { alias: mark(endpointId), mac: wanted.mac, mtu: wanted.mtu })
  if (change) operations.push({ op: "link-set", ns, name, ...change, ...(change.up && { quietIpv6: true }) })
  const missing = wanted.addresses.filter((address) => !observed.addresses.includes(address))
  // Disabling IPv6 has removed its addresses.
  if (missing.some(isIpv6Text)) operations.push(...enableIpv6(ns, name))
  for (const address of missing) operations.push({ op: "addr-add", ns, name, address })
  for (const route of wanted.routes) {
    if (!observed.routes.some(({ dst, via }) => dst === route.dst && via === route.via))
      operations.push(addRoute(ns, name, route))
  }
  return operations
}

/**
 * The observed interfaces of workloads by endpoint id; null if an interface does not exist. Endpoints that were not
 * observed are not in the map.
 */
export type ObservedInterfaces = ReadonlyMap<string, ObservedInterface | null>

export const NOT_OBSERVED: ObservedInterfaces = new Map()

/** The changes that repair an existing link; null if there are none. */
export function changeOf(
  observed: ObservedLink,
  wanted: { alias: string; mac: string; mtu: number; master?: string },
): LinkChange | null {
  const change: LinkChange = {}
  if (observed.alias !== wanted.alias) change.alias = wanted.alias
  if (observed.mac !== wanted.mac) change.mac = wanted.mac
  if (observed.mtu !== wanted.mtu) change.mtu = wanted.mtu
  if (wanted.master !== undefined && observed.master !== wanted.master) change.master = wanted.master
  if (!observed.up) change.up = true
  return Object.keys(change).length === 0 ? null : change
}

/** Unwanted addresses are removed first, since one may conflict with a wanted one. */
export function planAddresses(
  ns: string,
  name: string,
  wanted: readonly string[],
  observed: readonly string[],
): Operation[] {
  const surplus = observed.filter((address) => !wanted.includes(address))
  const missing = wanted.filter((address) => !observed.includes(address))
  return [
    ...surplus.map((address): Operation => ({ op: "addr-del", ns, name, address })),
    ...missing.map((address): Operation => ({ op: "addr-add", ns, name, address })),
  ]
}
