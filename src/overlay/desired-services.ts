/**
 * The kernel objects of a network's services, except for their nf_tables table. Desired and observed objects have the
 * same form, so one comparison serves a change, a repair and `network inspect --kernel`.
 */
import { bareIp, type Family, familyOf } from "../model/addresses/ip.ts"
import type {
  ServicesState,
  MemberAddress,
  ObservedServices,
  ResponderSettings,
  VirtualAddress,
} from "../model/services/tables.ts"
import {
  BRIDGE_NAME,
  deviceSysctl,
  mark,
  type NetworkState,
  RESPONDER_NAME,
  VXLAN_NAME,
} from "../model/kernel/dataplane.ts"
import { addressesOf } from "../model/endpoints/endpoint.ts"
import { HALF_CLOSED_TIMEOUT } from "../model/kernel/half-closed.ts"
import type { KernelRow } from "../model/kernel/kernel-view.ts"
import type { Operation } from "../model/kernel/operation.ts"
import { portsInForce } from "../model/services/stages.ts"
import type { TrackedService } from "../model/services/tracker.ts"
import { disableIpv6, enableIpv6, MULTICAST_PORT_FLAGS, setSysctl } from "./operations.ts"
import { serviceMac } from "./service-networks.ts"
import { preferring, targetsIn } from "./services/targets.ts"

export type ServiceNetwork = Pick<NetworkState, "networkId" | "netns" | "ipv6" | "multicast" | "isClosed">
/** Reads a sysctl, and returns null if the kernel has no such key. */
type ReadSysctl = (key: string) => string | null

export interface ServiceObject extends Pick<KernelRow, "object" | "device"> {
  /** A name that is unique among the objects of the same device. */
  name: string
  /** The object as `ip` prints it. */
  text: string
  write: Operation[]
  remove: Operation[]
}

export function virtualAddresses(tracked: TrackedService, nodeId: string): VirtualAddress[] {
  const { service } = tracked
  return service.vips.map((vip) => {
    const family = familyOf(vip)
    const members = preferring(service, targetsIn(tracked, family), nodeId).flatMap(({ endpoint, health }) =>
      addressesOf(endpoint).flatMap((ip) => (familyOf(bareIp(ip)) === family ? { ip: bareIp(ip), health } : [])),
    )
    const ports = portsInForce(service)
    return { vip, mac: serviceMac(service), ports, members, ...(service.affinity && { hasAffinity: true }) }
  })
}

/**
 * Returns the addresses of a service's members and standbys. Unhealthy members are included, since their open
 * connections go on.
 */
export function memberAddresses({ members, standbys }: TrackedService, nodeId: string): MemberAddress[] {
  return [...members, ...standbys].flatMap(({ endpoint }) =>
    addressesOf(endpoint).map((ip) => ({ ip: bareIp(ip), mac: endpoint.mac, isLocal: endpoint.nodeId === nodeId })),
  )
}

/** Returns the wanted sysctls, routes, links and neighbour entries. `state` is null for a network without services. */
export function desiredObjects(
  network: ServiceNetwork,
  state: ServicesState | null,
  read: ReadSysctl,
): ServiceObject[] {
  const sysctls = sysctlValues(state !== null, read).map(([key, value]) => sysctl(network, key, value))
  const routes = familiesOf(network).map((family) => defaultRoute(network, family))
  // A closed network needs the routes even without services, for the reset of a connection whose rule is gone.
  if (state === null) return network.isClosed ? [...sysctls, ...routes] : sysctls
  return [
    ...sysctls,
    ...routes,
    ...(network.multicast ? responder(network, { master: BRIDGE_NAME, up: true, ipv6: network.ipv6 }) : []),
    ...neighbourRows(network, state),
  ]
}

export function observedObjects(
  network: ServiceNetwork,
  observed: ObservedServices,
  read: ReadSysctl,
): ServiceObject[] {
  return [
    ...sysctlValues(true, read).map(([key]) => sysctl(network, key, read(key)!)),
    ...observed.defaultRoutes.map((family) => defaultRoute(network, family)),
    ...observed.neighbours.map(({ device, ip, mac }) => neighbour(network, device, ip, mac)),
    ...(observed.responder ? responder(network, observed.responder) : []),
  ]
}

/**
 * Returns the neighbour entries that come and go with the services and members in `state`. The entries on vxlan1 are
 * also part of the network's own plan.
 */
export function changingObjects(network: ServiceNetwork, state: ServicesState): ServiceObject[] {
  const own = state.addresses.map(({ vip, mac }) => neighbour(network, VXLAN_NAME, vip, mac))
  return [...neighbourRows(network, state), ...own]
}

export function familiesOf({ ipv6 }: ServiceNetwork): Family[] {
  return ipv6 ? [4, 6] : [4]
}

/**
 * Returns the neighbour entries of members, and on a multicast network those of the service addresses. After a
 * translation, br_netfilter takes the member's MAC from the bridge's neighbour table.
 */
function neighbourRows(network: ServiceNetwork, { addresses, members }: ServicesState): ServiceObject[] {
  return [
    ...members.map(({ ip, mac }) => neighbour(network, BRIDGE_NAME, ip, mac)),
    ...(network.multicast ? addresses.map(({ vip, mac }) => neighbour(network, RESPONDER_NAME, vip, mac)) : []),
  ]
}

function neighbour({ netns: ns }: ServiceNetwork, device: string, ip: string, mac: string): ServiceObject {
  const row = { ns, name: device, ip, mac }
  const write = [{ op: "neigh-replace", ...row } as const]
  const remove = [{ op: "neigh-del", ...row } as const]
  return { object: "neigh", device, name: ip, text: `${ip} lladdr ${mac} PERMANENT`, write, remove }
}

/**
 * Returns a default route on the bridge. br_netfilter routes each translated packet, and a refusal is routed too, even
 * on a network without a gateway or for a client behind a router.
 */
function defaultRoute({ netns: ns }: ServiceNetwork, family: Family): ServiceObject {
  const dst = family === 4 ? "0.0.0.0/0" : "::/0"
  const route = { ns, name: BRIDGE_NAME, dst, via: null }
  const write = [{ op: "route-replace", ...route } as const]
  const remove = [{ op: "route-del", ...route } as const]
  return { object: "route", device: BRIDGE_NAME, name: dst, text: dst, write, remove }
}

function responder(network: ServiceNetwork, { master, up, ipv6 }: ResponderSettings): ServiceObject[] {
  const link = { ns: network.netns, name: RESPONDER_NAME }
  const common = { object: "link", device: RESPONDER_NAME } as const
  const add: Operation[] = [{ op: "responder-add", ...link, alias: mark(network.networkId) }]
  const join: Operation[] = [
    ...(network.ipv6 ? enableIpv6(link.ns, link.name) : [disableIpv6(link.ns, link.name)]),
    { op: "link-set", ...link, master: BRIDGE_NAME, up: true },
    { op: "port-set", ...link, ...MULTICAST_PORT_FLAGS },
  ]
  const text = `${master === null ? "nomaster" : `master ${master}`} ${up ? "up" : "down"} disable_ipv6 ${ipv6 ? 0 : 1}`
  return [
    { ...common, name: "device", text: "type vxlan proxy", write: add, remove: [{ op: "link-del", ...link }] },
    { ...common, name: "port", text, write: join, remove: [] },
  ]
}

/**
 * Returns the sysctls that services need, or if `isOn` is false their values in a new namespace. Keys that the kernel
 * lacks are left out.
 */
function sysctlValues(isOn: boolean, read: ReadSysctl): [key: string, value: string][] {
  const values: [string, string][] = [
    [deviceSysctl(4, BRIDGE_NAME, "forwarding"), isOn ? "1" : read(deviceSysctl(4, "default", "forwarding"))!],
    // "Destination unreachable" has no rate limit, so that every datagram is refused.
    ["net.ipv4.icmp_ratemask", isOn ? "6160" : "6168"],
    ["net.ipv6.icmp.ratemask", isOn ? "0,3-127" : "0-1,3-127"],
    // Without liberal tracking, a segment outside the window is not translated, and its receiver resets the connection.
    ["net.netfilter.nf_conntrack_tcp_be_liberal", isOn ? "1" : "0"],
    [HALF_CLOSED_TIMEOUT.key, isOn ? HALF_CLOSED_TIMEOUT.raised : HALF_CLOSED_TIMEOUT.kernelDefault],
  ]
  return values.filter(([key]) => read(key) !== null)
}

function sysctl({ netns }: ServiceNetwork, key: string, value: string): ServiceObject {
  const write = [setSysctl(netns, key, value)]
  return { object: "sysctl", device: BRIDGE_NAME, name: key, text: `${key}=${value}`, write, remove: [] }
}

export interface ComparedObject {
  row: KernelRow
  /** The operations that bring the object into its wanted state. */
  operations: Operation[]
}

/**
 * Compares wanted and observed objects. The result has the wanted objects in their order, followed by the surplus
 * objects.
 */
export function compareObjects(wanted: readonly ServiceObject[], found: readonly ServiceObject[]): ComparedObject[] {
  const keyOf = ({ device, name }: ServiceObject) => `${device} ${name}`
  const left = new Map(found.map((each) => [keyOf(each), each]))
  const compared = wanted.map((each): ComparedObject => {
    const { object, device, text: expected } = each
    const found = left.get(keyOf(each))?.text ?? null
    left.delete(keyOf(each))
    const state = found === expected ? "ok" : found === null ? "missing" : "differs"
    return {
      row: { state, object, device, endpoint: null, expected, found },
      operations: state === "ok" ? [] : each.write,
    }
  })
  for (const { object, device, text: found, remove: operations } of left.values())
    compared.push({ row: { state: "foreign", object, device, endpoint: null, expected: null, found }, operations })
  return compared
}
