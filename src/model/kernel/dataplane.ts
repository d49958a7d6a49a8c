/**
 * The desired state of the kernel's links as plain values, with their names and marks. `overlay/` computes it from the
 * catalog and compares it with `observed.ts`; `kernel/` observes and applies. These two layers do not import each other
 * and share the types here, in `firewall.ts` and in `operation.ts`.
 */

/** `""` is the host's own network namespace, anything else a path such as `/run/netns/1-249690033b`. */
export type NamespacePath = string
export const HOST_NAMESPACE: NamespacePath = ""

/** Where `ip netns` looks for namespaces. */
export const NETNS_DIRECTORY = "/run/netns"
export const BRIDGE_NAME = "br0"
export const VXLAN_NAME = "vxlan1"
/**
 * On a multicast network, where vxlan1 floods ARP and neighbour solicitations, this port answers them for services. It is
 * a vxlan device without any destination.
 */
export const RESPONDER_NAME = "responder"
/** The links in a network's namespace that belong to no endpoint. */
export const NETWORK_DEVICES: readonly string[] = ["lo", BRIDGE_NAME, VXLAN_NAME, RESPONDER_NAME]
export const EGRESS_BRIDGE_NAME = "ovl_gwbridge"
/** The egress interface in containers. Runtimes name their interfaces eth0, eth1, ... in the order of the networks. */
export const CONTAINER_EGRESS_IFNAME = "egress0"
/** In a vxlan device's FDB: the default entry, with one destination for each VTEP that receives unknown frames. */
export const FLOOD_MAC = "00:00:00:00:00:00"

/**
 * Every link that ovl creates has an alias with this prefix, on both ends of a pair. Links without it are never
 * removed.
 */
const MARK_PREFIX = "ovl:"
/** The alias of the egress bridge. Bridge ports have their endpoint's id, a network's own links the network's id. */
export const EGRESS_MARK = "ovl:egress"

/**
 * The hidden namespace of a network, with its bridge and VXLAN device. It is named like Docker's: `1-` and the first
 * ten digits of the network's id.
 */
export function hiddenNamespace(networkId: string): NamespacePath {
  return `${NETNS_DIRECTORY}/1-${networkId.slice(0, 10)}`
}

const HIDDEN_NAME = /^1-[0-9a-f]{10}$/

export function isHiddenName(name: string): boolean {
  return HIDDEN_NAME.test(name)
}

export function isHiddenPath(ns: NamespacePath): boolean {
  return ns.startsWith(`${NETNS_DIRECTORY}/`) && isHiddenName(ns.slice(NETNS_DIRECTORY.length + 1))
}

export function mark(id: string): string {
  return `${MARK_PREFIX}${id}`
}

/** The id in an alias, or null where the link is not ovl's. */
export function markedId(alias: string | null): string | null {
  return alias?.startsWith(MARK_PREFIX) ? alias.slice(MARK_PREFIX.length) : null
}

/** Begins the names of the devices with which a lab impairs a link. No name of a node has a plus sign. */
export const DETOUR_PREFIX = "fault+"

export function isDetour({ name }: { name: string }): boolean {
  return name.startsWith(DETOUR_PREFIX)
}

/** The link group of a port that a lab has set down, to take the carrier of a workload: `ovl` and a one in ASCII. */
export const UNPLUGGED_GROUP = 0x6f_76_6c_01

export function isUnplugged({ up, group }: { up: boolean; group?: number }): boolean {
  return !up && group === UNPLUGGED_GROUP
}

/** The host end of an endpoint's egress pair: unique on the host, at most 15 characters. */
export function egressDevice(endpointId: string): string {
  return `ovl${endpointId.slice(0, 12)}`
}

/** Whether a link is an egress port of ovl: its name and its alias belong to the same endpoint. */
export function isEgressPort(link: { name: string; alias: string | null }): boolean {
  const id = markedId(link.alias)
  return id !== null && link.name === egressDevice(id)
}

export interface PortFlags {
  learning: boolean
  /** Unknown unicast is sent to this port. */
  flood: boolean
  isolated: boolean
  /** Frames may leave by the port on which they came in. Left out: no. */
  hairpin?: boolean
  /** Bit N: frames to the reserved group address 01:80:c2:00:00:0N are forwarded. Left out: 0. */
  groupFwdMask?: number
}

/** Only the flags of an operation or a link, without those that are left out by default. */
export function portFlagsOf({ learning, flood, isolated, hairpin, groupFwdMask }: PortFlags): PortFlags {
  return { learning, flood, isolated, ...(hairpin && { hairpin }), ...(groupFwdMask ? { groupFwdMask } : {}) }
}

export function sameFlags(a: PortFlags | null, b: PortFlags): boolean {
  if (a === null) return false
  const same = a.learning === b.learning && a.flood === b.flood && a.isolated === b.isolated
  return same && (a.hairpin ?? false) === (b.hairpin ?? false) && (a.groupFwdMask ?? 0) === (b.groupFwdMask ?? 0)
}

export interface RouteState {
  /** `default` or a prefix such as `10.0.0.0/8`. */
  dst: string
  /** Gateway address; null: directly on the link. */
  via: string | null
  /** Left out: the kernel's default. Not observed. */
  metric?: number
  /** In the table `local` instead of `main`. Not observed. */
  isLocal?: true
}

/** A default route has no family in `dst`, so the gateway decides. */
export function familyOfRoute({ dst, via }: RouteState): 4 | 6 {
  return (via ?? dst).includes(":") ? 6 : 4
}

/** A token bucket: bytes a second, and the bytes that may pass at once. */
export interface RateLimit {
  rateBytes: number
  burstBytes: number
}

/** The directions are the workload's. A direction that is left out has no limit. */
export interface Bandwidth {
  ingress?: RateLimit
  egress?: RateLimit
}

/** The workload's end of a pair, as `ip address` and `ip route` show it there. */
export interface InterfaceState {
  netns: NamespacePath
  ifname: string
  mac: string
  mtu: number
  /** With prefix length: `10.65.10.2/24`. */
  addresses: string[]
  routes: RouteState[]
  /** Another program, such as Docker, is moving and configuring the interface: it may be anywhere and is left alone. */
  unmanaged?: true
  /** The workload may be a router: after the interface's creation, ovl restores none of its addresses and routes. */
  isSelfConfigured?: true
  /** The host's own. ovl undoes all changes to it; a renamed one is replaced, since the guard knows it by its name. */
  isHost?: true
}

/** The bridge port of a local endpoint, and the workload's interface behind it. */
export interface PortState {
  endpointId: string
  /** The bridge's end of the pair: `veth2` in the network's namespace, `ovl<12 digits>` on the egress bridge. */
  device: string
  /**
   * Interface index of the bridge's end, chosen far above those that the kernel assigns. If both ends of a pair have
   * the same index, the kernel takes up to a second to notice that the link is up (linkwatch_urgent_event in
   * net/core/link_watch.c), and the first packets are lost.
   */
  index: number
  /** MAC address of the bridge's end. */
  mac: string
  flags: PortFlags
  workload: InterfaceState
  /** On a wire: the bridge has no static row for the workload's MAC, so its frames reach all ports. */
  flooded?: true
  /** Addresses that the port may send from besides those of `workload`, and that another program has set. */
  linkLocal?: readonly string[]
  /** The network's `--router`, which may send from any address. */
  isRouter?: true
  /** The network has services, so the port has the flag `hairpin`: a member may get its own connection. */
  hasServices?: true
  /** Each end of the pair limits what it sends. */
  bandwidth?: Bandwidth
}

/** First interface index of the egress ports: far above those that the kernel assigns itself. */
export const EGRESS_PORT_INDEX_BASE = 1_000_000

/** Names a link on this host. */
export interface LinkName {
  ns: NamespacePath
  name: string
}

/** The MACs for which the bridge has a static row on the port. */
export function staticMacsOf({ workload, flooded }: PortState): string[] {
  return flooded ? [] : [workload.mac]
}

/** A remote endpoint: one FDB entry (MAC -> VTEP), and a neighbour entry for each address (address -> MAC). */
export interface PeerState {
  ips: readonly string[]
  mac: string
  vtep: string
  /**
   * The bridge also has a static FDB entry on vxlan1; without one, it visits all its ports for each frame. False while a
   * local endpoint has the same MAC, as after a restore: a bridge has one entry for a MAC, and the local port keeps it.
   */
  pinned: boolean
}

/** A network on this node. It exists in the kernel while it has a local endpoint. */
export interface NetworkState {
  networkId: string
  netns: NamespacePath
  vni: number
  /** `local` of the vxlan device. */
  vtep: string
  port: number
  mtu: number
  isClosed?: true
  /** `isFiltered`: its frames pass the namespace's IP hooks. */
  bridge: { mac: string; addresses: string[]; isFiltered?: true }
  vxlan: { mac: string }
  /**
   * The network has an IPv6 subnet: IPv6 is enabled on br0 and vxlan1, which answer for the gateway and for the peers.
   */
  ipv6: boolean
  /**
   * Broadcast, multicast and unknown unicast reach all endpoints: through the VTEPs in `flood` and every port. The
   * vxlan device does not answer ARP for endpoints.
   */
  multicast: boolean
  /** A hub: no MAC has a row, so `peers` is empty and every frame is flooded. Left out: no. */
  wire?: true
  /** By endpoint id. */
  ports: ReadonlyMap<string, PortState>
  /** By MAC. */
  peers: ReadonlyMap<string, PeerState>
  /** VTEPs of the other nodes that have an endpoint here; empty unless `multicast`. */
  flood: ReadonlySet<string>
  /** The MAC of each service address. Left out without services. */
  services?: ReadonlyMap<string, string>
}

/** The neighbour rows of the vxlan device: the MAC of each address. */
export function neighboursOf({ peers, services }: Pick<NetworkState, "peers" | "services">): Map<string, string> {
  const rows = new Map(services)
  for (const { ips, mac } of peers.values()) for (const ip of ips) rows.set(ip, mac)
  return rows
}

/** The egress bridge of this node. It exists while an endpoint has egress. */
export interface EgressState {
  /** The gateway with prefix length: `172.18.0.1/16`. */
  address: string
  mac: string
  mtu: number
  /**
   * route_localnet on the bridge, for ports that are published on 127.0.0.1. The firewall rules keep all other packets
   * from outside `lo` away from 127.0.0.0/8.
   */
  loopback: boolean
  /** By endpoint id. */
  ports: ReadonlyMap<string, PortState>
  /** Devices other than the bridge that need IPv4 forwarding; empty where it is on for the whole host. */
  forwarding: readonly string[]
  /** Null while no endpoint has egress by IPv6. */
  ipv6: EgressIpv6 | null
}

export interface EgressIpv6 {
  /** The gateway with prefix length: `fd6f:766c:6777:12::1/64`. */
  address: string
  /** IPv6 forwarding has to be enabled, for the whole host: most kernels have no setting for single devices. */
  switches: boolean
  /** Devices that need accept_ra=2, as they would ignore router advertisements once the host forwards. */
  listening: readonly string[]
  /** As in Ipv6Facts. */
  bridgesFiltered: boolean
}

/** The key of a device's setting. Dots in a name such as eth0.100 are written as `/`, as in sysctl(8). */
export function deviceSysctl(family: 4 | 6, device: string, setting: string): string {
  return `net.ipv${family}.conf.${device.replaceAll(".", "/")}.${setting}`
}
