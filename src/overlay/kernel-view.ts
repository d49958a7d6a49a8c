/**
 * Compares a network's kernel state with the wanted one, row by row, for `network inspect --kernel`. It compares the
 * same states as `planNetwork`, so all rows are `ok` exactly if that plan is empty. Interfaces inside workloads are
 * left out.
 */
import {
  BRIDGE_NAME,
  FLOOD_MAC,
  mark,
  neighboursOf,
  type NetworkState,
  type PortFlags,
  type PortState,
  staticMacsOf,
  VXLAN_NAME,
} from "../model/kernel/dataplane.ts"
import type { EndpointRecord } from "../model/endpoints/endpoint.ts"
import { KERNEL_OBJECTS, type KernelRow, type KernelView } from "../model/kernel/kernel-view.ts"
import type { FdbRow, NeighbourRow, ObservedLink, ObservedNetwork, ObservedPort } from "../model/kernel/observed.ts"
import { bridgeFilterText } from "../model/kernel/operation.ts"
import { vxlanPortFlags } from "./operations.ts"

/** An object's wanted and observed state; null where it does not exist. */
type Sides = Pick<KernelRow, "object" | "device"> & {
  endpoint?: string | null
  wanted: LinkText | null
  found: LinkText | null
}

/** The network's endpoints on all nodes, used to name the owner of a port, an FDB entry or a neighbour entry. */
type Owners = Iterable<Pick<EndpointRecord, "id" | "mac" | "name">>

/**
 * Compares a network's wanted and observed kernel objects, row by row. Returns null if the network is neither wanted
 * nor present on this node. `more` has the rows of the network's services.
 */
export function kernelView(
  desired: NetworkState | null,
  observed: ObservedNetwork | null,
  owners: Owners,
  more: readonly KernelRow[] = [],
): KernelView | null {
  const netns = desired?.netns ?? observed?.netns
  if (netns === undefined) return null
  const byId = new Map<string, string>()
  const byMac = new Map<string, string>()
  for (const { id, mac, name } of owners) {
    byId.set(id, name)
    byMac.set(mac, name)
  }
  const lookUpMac = (mac: string | null) => byMac.get(mac ?? "") ?? null
  const rows = [
    namespaceSides(desired, observed, netns),
    ...bridgeSides(desired, observed),
    {
      object: "link",
      device: VXLAN_NAME,
      wanted: desired && wantedVxlan(desired),
      found: observedVxlan(observed),
    } as const,
    ...portSides(desired, observed, (id) => byId.get(id ?? "") ?? null),
    ...remoteRows(desired, observed, lookUpMac),
    ...staticRows(desired, observed, lookUpMac),
    ...neighbourRows(desired, observed, lookUpMac),
  ]
    .flatMap(rowOf)
    .concat(more)
  const inOrder = KERNEL_OBJECTS.flatMap((object) => rows.filter((row) => row.object === object))
  return { netns, inSync: rows.every(({ state }) => state === "ok"), rows: inOrder }
}

/** Returns the row that compares an object's two sides, or no row if neither side has the object. */
function rowOf({ object, device, endpoint = null, wanted, found }: Sides): KernelRow[] {
  if (wanted === null && found === null) return []
  const [expectedText, foundText] = renderSides(wanted, found)
  const state = found === null ? "missing" : wanted === null ? "foreign" : expectedText === foundText ? "ok" : "differs"
  return [{ state, object, device, endpoint, expected: expectedText, found: foundText }]
}

function namespaceSides(desired: NetworkState | null, observed: ObservedNetwork | null, netns: string): Sides {
  const name = netns.slice(netns.lastIndexOf("/") + 1)
  const facts = (alias: string | null, up: boolean, ipv6Off: boolean): LinkText => [
    [name],
    [`lo alias ${alias ?? "none"}`, "quiet"],
    [`lo ${up ? "up" : "down"}`, "quiet"],
    [`net.ipv6.conf.default.disable_ipv6=${ipv6Off ? 1 : 0}`, "quiet"],
  ]
  const { networkId = null, loopbackUp = false, ipv6Off = false } = observed ?? {}
  const wanted = desired && facts(mark(desired.networkId), true, true)
  const found = observed && facts(networkId === null ? null : mark(networkId), loopbackUp, ipv6Off)
  return { object: "netns", device: "lo", wanted, found }
}

function bridgeSides(desired: NetworkState | null, observed: ObservedNetwork | null): Sides[] {
  const device = BRIDGE_NAME
  const addresses = new Set(desired?.bridge.addresses)
  const present = new Set(observed?.bridge?.addresses)
  return [
    { object: "link", device, wanted: desired && wantedBridge(desired), found: observedBridge(observed) },
    ...[...addresses.union(present)].map(
      (address): Sides => ({
        object: "addr",
        device,
        wanted: addresses.has(address) ? [[address]] : null,
        found: present.has(address) ? [[address]] : null,
      }),
    ),
  ]
}

/**
 * Pairs the wanted ports with the observed ports. A port belongs to an endpoint by name and mark, or by name and MAC if
 * the mark was removed.
 */
function portSides(
  desired: NetworkState | null,
  observed: ObservedNetwork | null,
  nameOf: (endpointId: string | null) => string | null,
): Sides[] {
  const left = new Map(observed?.ports.map((port) => [port.name, port]))
  const sides: Sides[] = []
  for (const port of desired?.ports.values() ?? []) {
    const existing = left.get(port.device)
    const isIts =
      existing && (existing.endpointId ? existing.endpointId === port.endpointId : existing.mac === port.mac)
    if (isIts) left.delete(port.device)
    const location = { device: port.device, endpoint: nameOf(port.endpointId) }
    sides.push({ object: "link", ...location, wanted: wantedPort(port), found: isIts ? observedPort(existing) : null })
    sides.push(
      ...staticSides(location.device, staticMacsOf(port), isIts ? existing.staticMacs : [], () => location.endpoint),
    )
  }
  for (const port of left.values()) {
    const endpoint = nameOf(port.endpointId)
    sides.push({ object: "link", device: port.name, endpoint, wanted: null, found: observedPort(port) })
  }
  return sides
}

function wantedPort({ mac, workload, endpointId, flags }: PortState): LinkText {
  const link = { mtu: workload.mtu, mac, up: true, master: BRIDGE_NAME, alias: mark(endpointId) }
  return [...linkText(link), ...describePortFlags(flags)]
}

function observedPort(port: ObservedPort): LinkText {
  return [...linkText(port), ...describePortFlags(port.flags)]
}

function describePortFlags(flags: PortFlags | null): LinkText {
  return [...flagText(flags), [`hairpin ${flags?.hairpin ? "on" : "off"}`, "quiet"]]
}

/**
 * Compares the vxlan device's own FDB. An entry with a wrong VTEP is shown beside the wanted entry, and further entries
 * are foreign.
 */
function remoteRows(
  desired: NetworkState | null,
  observed: ObservedNetwork | null,
  nameOf: (mac: string) => string | null,
): Sides[] {
  const left = Map.groupBy(observed?.fdb ?? [], ({ mac }) => mac)
  const location = { object: "fdb", device: VXLAN_NAME } as const
  const sides: Sides[] = []
  for (const { mac, vtep } of desired?.peers.values() ?? []) {
    const rows = left.get(mac) ?? []
    const matching = rows.find((row) => row.dst === vtep) ?? rows[0]
    const others = rows.filter((row) => row !== matching)
    left.set(mac, others)
    const wanted = fdbText({ mac, dst: vtep, permanent: true })
    sides.push({ ...location, endpoint: nameOf(mac), wanted, found: matching ? fdbText(matching) : null })
  }
  const floods = left.get(FLOOD_MAC) ?? []
  for (const vtep of desired?.flood ?? []) {
    const matching = floods.find(({ dst }) => dst === vtep)
    const wanted = fdbText({ mac: FLOOD_MAC, dst: vtep, permanent: matching?.permanent ?? true })
    sides.push({ ...location, wanted, found: matching ? fdbText(matching) : null })
  }
  const unwanted = floods.filter(({ dst }) => !desired?.flood.has(dst))
  left.set(FLOOD_MAC, unwanted)
  for (const row of [...left.values()].flat()) sides.push({ ...location, wanted: null, found: fdbText(row) })
  return sides
}

function fdbText({ mac, dst, permanent }: FdbRow): LinkText {
  return [[`${mac} dst ${dst} self${permanent ? " permanent" : ""}`]]
}

/** Compares the bridge's static FDB entries on the port vxlan1. */
function staticRows(
  desired: NetworkState | null,
  observed: ObservedNetwork | null,
  nameOf: (mac: string) => string | null,
): Sides[] {
  const wanted = [...(desired?.peers.values() ?? [])].filter(({ pinned }) => pinned).map(({ mac }) => mac)
  return staticSides(VXLAN_NAME, wanted, observed?.vxlan?.staticMacs ?? [], nameOf)
}

function staticSides(
  device: string,
  wanted: readonly string[],
  found: readonly string[],
  nameOf: (mac: string) => string | null,
): Sides[] {
  const expected = new Set(wanted)
  const present = new Set(found)
  return [...expected.union(present)].map((mac) => {
    const facts: LinkText = [[`${mac} master ${BRIDGE_NAME} static`]]
    const isWanted = expected.has(mac)
    return {
      object: "fdb",
      device,
      endpoint: isWanted ? nameOf(mac) : null,
      wanted: isWanted ? facts : null,
      found: present.has(mac) ? facts : null,
    }
  })
}

function neighbourRows(
  desired: NetworkState | null,
  observed: ObservedNetwork | null,
  nameOf: (mac: string) => string | null,
): Sides[] {
  const left = new Map(observed?.neighbours.map((row) => [row.ip, row]))
  const location = { object: "neigh", device: VXLAN_NAME } as const
  const sides: Sides[] = []
  for (const [ip, mac] of desired ? neighboursOf(desired) : []) {
    const row = left.get(ip)
    left.delete(ip)
    const wanted = neighbourText({ ip, mac, permanent: true })
    sides.push({ ...location, endpoint: nameOf(mac), wanted, found: row ? neighbourText(row) : null })
  }
  for (const row of left.values()) sides.push({ ...location, wanted: null, found: neighbourText(row) })
  return sides
}

function neighbourText({ ip, mac, permanent }: NeighbourRow): LinkText {
  return [[`${ip}${mac === null ? "" : ` lladdr ${mac}`}${permanent ? " PERMANENT" : ""}`]]
}

// The code below renders the compared properties of a network's links as text, in the words of `ip -d link`.

/**
 * A link's properties in a fixed order. A `quiet` property is printed only if the wanted and the observed link differ
 * in it.
 */
export type LinkText = readonly (readonly [text: string, quiet?: "quiet"])[]

/** Renders a link's wanted and observed properties as two texts, in this order. */
function renderSides(wanted: LinkText | null, found: LinkText | null): [string | null, string | null] {
  const render = (own: LinkText, other: LinkText | null) => {
    const shown = own.filter(([text, quiet], at) => !quiet || (other !== null && other[at]?.[0] !== text))
    return shown.map(([text]) => text).join(" ")
  }
  return [wanted && render(wanted, found), found && render(found, wanted)]
}

function linkText(link: Pick<ObservedLink, "mtu" | "mac" | "up" | "master" | "alias">): LinkText {
  return [
    [`mtu ${link.mtu}`],
    [link.master === null ? "nomaster" : `master ${link.master}`],
    [link.up ? "up" : "down"],
    [`address ${link.mac}`],
    [`alias ${link.alias ?? "none"}`, "quiet"],
  ]
}

function wantedBridge({ networkId, mtu, bridge, ipv6 }: NetworkState): LinkText {
  const link = { mtu, mac: bridge.mac, up: true, master: null, alias: mark(networkId) }
  const filter = bridgeFilterText(bridge.isFiltered ? [4, 6] : [])
  return [...linkText(link), ["type bridge mcast_snooping 0"], [filter, "quiet"], ipv6Text(BRIDGE_NAME, ipv6)]
}

/** Describes the observed bridge. Whether the bridge itself has a master is not compared. */
function observedBridge(observed: ObservedNetwork | null): LinkText | null {
  const bridge = observed?.bridge
  if (!bridge) return null
  const kind = `type ${bridge.kind} mcast_snooping ${bridge.multicastSnooping ? 1 : 0}`
  return [
    ...linkText({ ...bridge, master: null }),
    [kind],
    [bridgeFilterText(bridge.filtered), "quiet"],
    ipv6Text(bridge.name, bridge.ipv6),
  ]
}

function wantedVxlan(desired: NetworkState): LinkText {
  const { networkId, mtu, vxlan, vni, vtep, port, multicast, ipv6 } = desired
  const link = { mtu, mac: vxlan.mac, up: true, master: BRIDGE_NAME, alias: mark(networkId) }
  const tunnel = { kind: "vxlan", vni, local: vtep, port, learning: false, proxy: !multicast }
  return vxlanText(link, tunnel, vxlanPortFlags(desired), ipv6)
}

function observedVxlan(observed: ObservedNetwork | null): LinkText | null {
  const vxlan = observed?.vxlan
  return vxlan ? vxlanText(vxlan, vxlan, vxlan.flags, vxlan.ipv6) : null
}

interface Tunnel {
  kind: string | null
  vni: number
  local: string | null
  port: number
  learning: boolean
  proxy: boolean
}

function vxlanText(
  link: Parameters<typeof linkText>[0],
  { kind, vni, local, port, learning, proxy }: Tunnel,
  flags: PortFlags | null,
  ipv6: boolean,
): LinkText {
  const tunnel = `type ${kind} id ${vni} local ${local ?? "any"} dstport ${port}`
  const switches = `${learning ? "learning" : "nolearning"} ${proxy ? "proxy" : "noproxy"}`
  return [...linkText(link), [`${tunnel} ${switches}`], ...flagText(flags), ipv6Text(VXLAN_NAME, ipv6)]
}

/** Port flags as `bridge -d link` prints them. Hairpin is compared on workloads' ports only. */
function flagText(flags: PortFlags | null): LinkText {
  if (flags === null) return [["no bridge port"]]
  const word = (name: "learning" | "flood" | "isolated") => `${name} ${flags[name] ? "on" : "off"}`
  const mask = flags.groupFwdMask ? ` group_fwd_mask 0x${flags.groupFwdMask.toString(16)}` : ""
  return [[`${word("learning")} ${word("flood")} ${word("isolated")}${mask}`]]
}

function ipv6Text(device: string, on: boolean): LinkText[number] {
  return [`net.ipv6.conf.${device}.disable_ipv6=${on ? 0 : 1}`, "quiet"]
}
