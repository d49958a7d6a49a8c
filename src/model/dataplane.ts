/**
 * The desired and the observed state of the kernel, as plain values. `overlay/` computes the desired state from the
 * catalog and compares the two; `kernel/` observes and applies. These two layers do not import each other and share the
 * types here and in `operation.ts`.
 */

import { ANY_IPV6, IPV6_LOOPBACK, isIpv6Only, type PortMapping } from "./port-mapping.ts"

/** `""` is the host's own network namespace, anything else a path such as `/run/netns/1-249690033b`. */
export type NamespacePath = string
export const HOST_NAMESPACE: NamespacePath = ""

/** Where `ip netns` looks for namespaces. */
export const NETNS_DIRECTORY = "/run/netns"
export const BRIDGE_NAME = "br0"
export const VXLAN_NAME = "vxlan1"
export const EGRESS_BRIDGE_NAME = "ovl_gwbridge"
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

export function mark(id: string): string {
  return `${MARK_PREFIX}${id}`
}

/** The id in an alias, or null where the link is not ovl's. */
export function markedId(alias: string | null): string | null {
  return alias?.startsWith(MARK_PREFIX) ? alias.slice(MARK_PREFIX.length) : null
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

// Desired
// --------------------------------------------------------------------------------------------------------------

export interface RouteState {
  /** `default` or a prefix such as `10.0.0.0/8`. */
  dst: string
  /** Gateway address; null: directly on the link. */
  via: string | null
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
}

/** A remote endpoint: one FDB entry (MAC -> VTEP), and a neighbour entry for each address (address -> MAC). */
export interface PeerState {
  ips: readonly string[]
  mac: string
  vtep: string
  /** The bridge also has a static FDB entry on vxlan1. Needed where unknown unicast is flooded to all ports. */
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
  bridge: { mac: string; addresses: string[] }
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
  /** By endpoint id. */
  ports: ReadonlyMap<string, PortState>
  /** By MAC. */
  peers: ReadonlyMap<string, PeerState>
  /** VTEPs of the other nodes that have an endpoint here; empty unless `multicast`. */
  flood: ReadonlySet<string>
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

/** A bridge port and the source addresses that it may use. */
export interface AntiSpoofPort {
  device: string
  mac: string
  /** Without prefix length, of both families. */
  addresses: readonly string[]
}

export type AntiSpoofState =
  /** A hidden namespace: all ports but vxlan1 are workloads'. */
  | { place: "overlay"; gateways: readonly string[]; allowSpoof: boolean; ports: readonly AntiSpoofPort[] }
  /** The host's namespace, which also has other programs' bridges: only the listed ports are filtered. */
  | {
      place: "egress"
      /** IPv6 may pass between ports, because the host's firewall filters bridged IPv6 and allows only replies. */
      ipv6Filtered?: boolean
      ports: readonly AntiSpoofPort[]
    }

/** A published port or range, and the workload's address on the egress bridge. */
export interface PublishedPort extends PortMapping {
  to: string
  /** The workload's IPv6 address there; null or left out: it has none. */
  to6?: string | null
}

/**
 * The published ports that need rules for one address family. In the result `to` is the address of that family, and
 * `address` null stands for all addresses of it. Ports on ::1 are not included: the daemon relays their connections
 * itself.
 */
export function portsOfFamily(published: readonly PublishedPort[], family: 4 | 6): PublishedPort[] {
  if (family === 4) return published.filter((port) => !isIpv6Only(port))
  return published.flatMap((port) => {
    const { address, to6 } = port
    if (!to6 || address === IPV6_LOOPBACK || (address !== null && !isIpv6Only(port))) return []
    return [{ ...port, address: address === ANY_IPV6 ? null : address, to: to6 }]
  })
}

/** Source NAT to an address that is on another device, such as `lo`, as on hosts that announce it by BGP. */
export interface EgressSource {
  /** The device that the packets leave by. */
  device: string
  /** Their destination, a prefix; null: all others. */
  dst: string | null
  address: string
}

/** An address of the host whose packets have a routing table of their own: `ip rule add from ADDR lookup TABLE`. */
export interface ReplyTable {
  address: string
  table: number
}

/** The host's firewall rules. A part that is null has no chains. */
export interface FirewallState {
  /** VXLAN packets with these VNIs (null: all) are accepted from these VTEPs only. */
  vxlan: { port: number; vnis: readonly number[] | null; members: readonly string[] } | null
  /** Packets from the WireGuard devices are accepted; the table `inet ovl-wg` restricts them. */
  tunnel?: boolean
  egress: {
    /** `172.18.0.0/16`. */
    subnet: string
    /** Packets that are translated to another address than that of the device they leave by. */
    sources?: readonly EgressSource[]
    /** Devices that forward only because ovl enabled it: packets that no rule accepts are dropped there. */
    guarded: readonly string[]
    /** VXLAN packets to this port are dropped when they come from a workload. */
    vxlanPort: number
    published: readonly PublishedPort[]
    /** Replies from ports published on these addresses use the addresses' routing tables. Default: none. */
    replies?: readonly ReplyTable[]
    /** Null or left out: the bridge has no IPv6. */
    ipv6?: {
      /** `fd6f:766c:6777:12::/64`. */
      subnet: string
      /** The host forwards only because ovl enabled it: packets that no rule accepts are dropped. */
      guarded: boolean
      /** Other programs' devices, whose packets are not dropped for that reason. Default: none. */
      unguarded?: readonly string[]
      /** Frames between two ports of a bridge pass through the host's rules, although they are not forwarded. */
      bridgesFiltered: boolean
    } | null
  } | null
}

// Observed
// -------------------------------------------------------------------------------------------------------------

export interface ObservedLink {
  name: string
  kind: string | null
  mac: string
  mtu: number
  up: boolean
  alias: string | null
  /** Name of the bridge that it is a port of. */
  master: string | null
}

export interface PortFlags {
  learning: boolean
  /** Unknown unicast is sent to this port. */
  flood: boolean
  isolated: boolean
  /** Frames may leave by the port on which they came in. Left out: no. */
  hairpin?: boolean
}

export function sameFlags(a: PortFlags | null, b: PortFlags): boolean {
  if (a === null) return false
  const same = a.learning === b.learning && a.flood === b.flood && a.isolated === b.isolated
  return same && (a.hairpin ?? false) === (b.hairpin ?? false)
}

export interface ObservedPort extends ObservedLink {
  /** From the alias; null where the link is not ovl's. */
  endpointId: string | null
  flags: PortFlags | null
  /** MACs with a static FDB entry of the bridge on this port. */
  staticMacs: string[]
}

export interface ObservedVxlan extends ObservedLink {
  vni: number
  local: string | null
  port: number
  learning: boolean
  proxy: boolean
  flags: PortFlags | null
  /** IPv6 is on. */
  ipv6: boolean
  /** MACs with a static FDB entry of the bridge on this port. */
  staticMacs: string[]
}

export interface ObservedBridge extends ObservedLink {
  /** IPv4 and IPv6 addresses. */
  addresses: string[]
  multicastSnooping: boolean
  /** IPv6 is on. */
  ipv6: boolean
}

export interface FdbRow {
  mac: string
  dst: string
  permanent: boolean
}

export interface NeighbourRow {
  ip: string
  /** Null where the kernel has none yet. */
  mac: string | null
  permanent: boolean
}

export interface ObservedNetwork {
  netns: NamespacePath
  /** From the alias of the namespace's `lo`; null where it has none. */
  networkId: string | null
  loopbackUp: boolean
  /** IPv6 is disabled for new devices in the namespace. */
  ipv6Off: boolean
  /** Sysctls that are on and pass the bridge's frames through iptables. */
  bridgeFilters: readonly string[]
  bridge: ObservedBridge | null
  vxlan: ObservedVxlan | null
  /** All other links of the namespace except `lo`. */
  ports: ObservedPort[]
  /** The vxlan device's FDB, including FLOOD_MAC, without entries that have no destination. */
  fdb: FdbRow[]
  /** The vxlan device's neighbours, IPv4 and IPv6. */
  neighbours: NeighbourRow[]
}

export interface ObservedEgress {
  /** `kind` is null where the bridge no longer exists and only its ports are left. */
  bridge: ObservedBridge
  /** IPv6 is off on the bridge. */
  ipv6Off: boolean
  /** The bridge would accept router advertisements. */
  acceptsRouterAdvertisements?: boolean
  /** As `loopback` of EgressState. */
  loopback: boolean
  ports: ObservedPort[]
}

export interface ObservedInterface extends ObservedLink {
  /** IPv4 and IPv6 addresses. */
  addresses: string[]
  /**
   * IPv4 routes of the main table that leave by this interface, without those that the kernel derives from addresses,
   * and the IPv6 default route.
   */
  routes: RouteState[]
}

/** The state of a workload's namespace that an attach needs. */
export interface ObservedWorkload {
  interfaces: string[]
  /** It has an IPv4 default route. */
  defaultRoute: boolean
  /** It has an IPv6 default route. */
  defaultRoute6?: boolean
}

/** The MTU of the path from this host's VTEP to another, in bytes. */
export interface PathMtu {
  /** By the routes and devices of this host: the underlay's MTU. */
  mtu: number
  /** A smaller path MTU that a router has reported recently (ICMP "fragmentation needed"); null: none. */
  refused: number | null
}

/** Facts of the host's own namespace that the desired state depends on. */
export interface HostFacts {
  /** The links that have an address or an IPv4 route. */
  links: { name: string; mtu: number; maxMtu?: number; up: boolean }[]
  /** With prefix length. */
  addresses: { device: string; address: string }[]
  /** IPv4 routes of the main table; `dst` is `default` or a prefix. A multipath route is listed once for each path. */
  routes: { dst: string; via: string | null; device: string | null; source?: string | null }[]
  /** Devices of the IPv4 routes of all tables. Left out: those of `routes`. */
  uplinks?: string[]
  /** `dst` of the IPv4 routes of all tables but the main one, such as a VPN's. Left out: none. */
  policyDestinations?: string[]
  /** The device to which another table than the main one routes the egress subnet. Null or left out: none does. */
  egressDivertedTo?: string | null
  /** Left out: none. */
  replyTables?: ReplyTable[]
  /** net.ipv4.ip_forward. */
  forwarding: boolean
  /** Devices whose own IPv4 forwarding is on. */
  forwardingDevices: string[]
  /** Devices whose forwarding ovl has enabled. */
  switchedDevices: string[]
  /** net.bridge.bridge-nf-call-iptables: frames between two ports of a bridge pass through the host's rules. */
  bridgesFiltered?: boolean
  /** ovl has enabled IPv6 forwarding. */
  ipv6Switched?: boolean
}

/** Facts of the host's own namespace that IPv6 egress depends on. */
export interface Ipv6Facts {
  /** Why IPv6 egress is impossible, as a message; null where it is possible. */
  missing: string | null
  /** IPv6 routes of the main table, as in HostFacts. */
  routes: HostFacts["routes"]
  /** net.ipv6.conf.all.forwarding. */
  forwarding: boolean
  /** Devices that accept router advertisements now, and would not once the host forwards. */
  listening: string[]
  /** net.bridge.bridge-nf-call-ip6tables: frames between two ports of a bridge pass through the host's rules. */
  bridgesFiltered: boolean
}
