/** The state of the kernel as `kernel/` reads it, for comparison with the desired state of `dataplane.ts`. */
import type { NamespacePath, PortFlags, RouteState } from "./dataplane.ts"
import type { ReplyTable } from "./firewall.ts"

export interface ObservedLink {
  name: string
  kind: string | null
  mac: string
  mtu: number
  up: boolean
  /** Set if a fault of a lab keeps the link down. */
  unplugged?: true
  alias: string | null
  /** The name of the bridge that the link is a port of. */
  master: string | null
  /** Kind of the root qdisc, such as `tbf`. Left out: the link has no queue. */
  qdisc?: string
}

export interface ObservedPort extends ObservedLink {
  /** The endpoint's id from the link's alias; null if the link is not ovl's. */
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
  /** Set if the device has no range of source ports, and so takes them from the local ports of its namespace. */
  usesLocalPorts?: true
  flags: PortFlags | null
  /** True if IPv6 is enabled on the device. */
  ipv6: boolean
  /** MACs with a static FDB entry of the bridge on this port. */
  staticMacs: string[]
}

export interface ObservedBridge extends ObservedLink {
  /** The bridge's IPv4 and IPv6 addresses. */
  addresses: string[]
  multicastSnooping: boolean
  /** The families whose frames pass the IP hooks by the bridge's own flags. Left out: none. */
  filtered?: readonly (4 | 6)[]
  /** True if IPv6 is enabled on the bridge. */
  ipv6: boolean
}

export interface FdbRow {
  mac: string
  dst: string
  permanent: boolean
}

export interface NeighbourRow {
  ip: string
  /** The neighbour's MAC; null if the kernel has not resolved it yet. */
  mac: string | null
  permanent: boolean
}

export interface ObservedNetwork {
  netns: NamespacePath
  /** The network's id from the alias of the namespace's `lo`; null if `lo` has none. */
  networkId: string | null
  loopbackUp: boolean
  /** True if IPv6 is disabled for new devices in the namespace. */
  ipv6Off: boolean
  /** Set if the namespace has the value `LOCAL_PORTS.narrow`. */
  hasNarrowLocalPorts?: true
  /** Sysctls that are on and pass the bridge's frames through iptables. */
  bridgeFilters: readonly string[]
  bridge: ObservedBridge | null
  vxlan: ObservedVxlan | null
  /** All links of the namespace except `lo`, the bridge and the vxlan device. */
  ports: ObservedPort[]
  /** The vxlan device's FDB, including FLOOD_MAC, without entries that have no destination. */
  fdb: FdbRow[]
  /** The vxlan device's neighbours, IPv4 and IPv6. */
  neighbours: NeighbourRow[]
}

export interface ObservedEgress {
  /** The egress bridge. Its `kind` is null if the bridge no longer exists and only its ports are left. */
  bridge: ObservedBridge
  /** True if IPv6 is disabled on the bridge. */
  ipv6Off: boolean
  /** True if the bridge would accept router advertisements. */
  acceptsRouterAdvertisements?: boolean
  /** True if route_localnet is set on the bridge, as ports that are published on 127.0.0.1 need. */
  loopback: boolean
  ports: ObservedPort[]
}

export interface ObservedInterface extends ObservedLink {
  /** The interface's IPv4 and IPv6 addresses. */
  addresses: string[]
  /**
   * The interface's IPv6 default route, and its IPv4 routes in the main table except for the routes that the kernel
   * derives from addresses.
   */
  routes: RouteState[]
  /** True if IPv6 is enabled on the interface. */
  ipv6: boolean
  /** The addresses of the namespace's other interfaces. */
  otherAddresses: string[]
  /** The namespace's routes, without the local table and without the `unreachable` routes of secure networks. */
  destinations: RouteDestination[]
}

export interface RouteDestination {
  /** The destination: `default` or a prefix. */
  dst: string
  family: 4 | 6
  /** True if the route is in the main table. */
  isMain: boolean
  /** True if the route leaves by the observed interface. */
  isOwn: boolean
}

/** The state of a workload's namespace that an attach needs. */
export interface ObservedWorkload {
  interfaces: string[]
  /** True if the namespace has an IPv4 default route. */
  defaultRoute: boolean
  /** True if the namespace has an IPv6 default route. */
  defaultRoute6?: boolean
}

/** The route that a packet takes. */
export interface ObservedRoute {
  device: string
  via: string | null
  source: string | null
  mtu: number
}

/** The MTU of the path from this host's VTEP to another, in bytes. */
export interface PathMtu {
  /** The underlay's MTU according to this host's routes and devices. */
  mtu: number
  /** A smaller path MTU that a router has reported recently (ICMP "fragmentation needed"); null: none. */
  refused: number | null
}

/** Facts of the host's own namespace that the desired state depends on. */
export interface HostFacts {
  /** The links that have an address or an IPv4 route. */
  links: { name: string; mtu: number; maxMtu?: number; up: boolean }[]
  /**
   * The host's addresses with prefix length. `transient` marks a short-lived IPv6 address, such as a privacy address.
   */
  addresses: { device: string; address: string; transient?: true }[]
  /** IPv4 routes of the main table; `dst` is `default` or a prefix. A multipath route is listed once for each path. */
  routes: { dst: string; via: string | null; device: string | null; source?: string | null }[]
  /** The devices of the IPv4 routes of all tables. The default is the devices of `routes`. */
  uplinks?: string[]
  /** The destinations of the IPv4 routes in tables other than the main one, such as a VPN's. Default: none. */
  policyDestinations?: string[]
  /** The device to which a table other than the main one routes the egress subnet; null or left out if none does. */
  egressDivertedTo?: string | null
  /** The host's addresses whose packets have a routing table of their own. Default: none. */
  replyTables?: ReplyTable[]
  /** The value of net.ipv4.ip_forward. */
  forwarding: boolean
  /** Devices whose own IPv4 forwarding is on. */
  forwardingDevices: string[]
  /** Devices whose forwarding ovl has enabled. */
  switchedDevices: string[]
  /** net.bridge.bridge-nf-call-iptables: frames between two ports of a bridge pass through the host's rules. */
  bridgesFiltered?: boolean
  /** True if ovl has enabled IPv6 forwarding. */
  ipv6Switched?: boolean
}

/** Facts of the host's own namespace that IPv6 egress depends on. */
export interface Ipv6Facts {
  /** Why IPv6 egress is impossible, as a message; null where it is possible. */
  missing: string | null
  /** The IPv6 routes of the main table. */
  routes: HostFacts["routes"]
  /** The value of net.ipv6.conf.all.forwarding. */
  forwarding: boolean
  /** Devices that accept router advertisements now, and would not once the host forwards. */
  listening: string[]
  /** net.bridge.bridge-nf-call-ip6tables: frames between two ports of a bridge pass through the host's rules. */
  bridgesFiltered: boolean
}
