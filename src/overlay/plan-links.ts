/** Plans the repairs of links, addresses and bridge ports, for the networks' bridges and the egress bridge. */
import { mark, type NamespacePath, type PortState, sameFlags, staticMacsOf } from "../model/kernel/dataplane.ts"
import type { ObservedInterface, ObservedLink, ObservedPort } from "../model/kernel/observed.ts"
import type { LinkChange, Operation } from "../model/kernel/operation.ts"
import { limitRate } from "./operations.ts"
import { planInterface } from "./plan-interface.ts"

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
    if (farEnd !== undefined) repairs.push(...planInterface(wanted, port, farEnd).repairs)
    repairs.push(...repairPort(bridge, wanted, port))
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
  // If ovl leaves the workload's interface alone, the bridge port keeps its MTU too, since the two ends of a veth pair
  // change their MTU together.
  const mtu = workload.unmanaged ? observed.mtu : workload.mtu
  const change = changeOf(observed, { alias: mark(endpointId), mac, mtu, master: bridge.master })
  if (change) operations.push({ op: "link-set", ns, name, ...change })
  if (observed.qdisc === undefined) operations.push(...limitRate(ns, name, wanted.bandwidth?.ingress))
  // A port that leaves a bridge loses its flags and FDB entries.
  const rejoined = change?.master !== undefined
  if (rejoined || !sameFlags(observed.flags, wanted.flags))
    operations.push({ op: "port-set", ns, name, ...wanted.flags })
  const present = rejoined ? [] : observed.staticMacs
  const macs = staticMacsOf(wanted)
  for (const mac of present) if (!macs.includes(mac)) operations.push({ op: "fdb-del", ns, name, mac, dst: null })
  for (const mac of macs) if (!present.includes(mac)) operations.push({ op: "fdb-replace", ns, name, mac, dst: null })
  return operations
}

/**
 * The operations that would undo what other programs have changed inside the workloads of these ports, by endpoint
 * id.
 */
export function withheldOperations(
  desired: ReadonlyMap<string, PortState>,
  observed: readonly ObservedPort[],
  interfaces: ObservedInterfaces,
): Map<string, Operation[]> {
  const withheld = new Map<string, Operation[]>()
  for (const port of observed) {
    const id = port.endpointId ?? ""
    const wanted = desired.get(id)
    const farEnd = interfaces.get(id)
    if (wanted && farEnd) withheld.set(id, planInterface(wanted, port, farEnd).withheld)
  }
  return withheld
}

/**
 * Returns true if the bridge port's MTU, or the MAC in its static FDB entries, is not what the workload's interface
 * should have. Observe the workload's interface too before repairing such a port.
 */
export function isPairOutdated({ workload }: PortState, { mtu, staticMacs }: ObservedPort): boolean {
  return mtu !== workload.mtu || staticMacs.some((mac) => mac !== workload.mac)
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
  if (!observed.up && !observed.unplugged) change.up = true
  return Object.keys(change).length === 0 ? null : change
}

/** Plans a link's addresses. Unwanted addresses are removed first, since they may conflict with a wanted address. */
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
