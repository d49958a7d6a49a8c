/** The state of the kernel as `kernel/` reads it, for comparison with the desired state of `dataplane.ts`. */
import type { NamespacePath, PortFlags, RouteState } from "./dataplane.ts"
import type { ReplyTable } from "./firewall.ts"

export interface ObservedLink {
  name: string
  kind: string | null
  mac: string
  mtu: number
  up: boolean
  /** A fault of a lab keeps it down. */
  unplugged?: true
  alias: string | null
  /** Name of the bridge that it is a port of. */
  master: string | null
  /** Kind of the root qdisc, such as `tbf`. Left out: the link has no queue. */
  qdisc?: string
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
  /** The families whose frames pass the IP hooks by the bridge's own flags. Left out: none. */
  filtered?: readonly (4 | 6)[]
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
  /** IPv6 is on. */
  ipv6: boolean
  /** Those of the namespace's other interfaces. */
  otherAddresses: string[]
  /** The namespace's routes, without the local table and without the `unreachable` routes of secure networks. */
  destinations: RouteDestination[]
}

export interface RouteDestination {
  /** `default` or a prefix. */
  dst: string
  family: 4 | 6
  /** In the main table. */
  isMain: boolean
  /** It leaves by the observed interface. */
  isOwn: boolean
}

/** The state of a workload's namespace that an attach needs. */
export interface ObservedWorkload {
  interfaces: string[]
  /** It has an IPv4 default route. */
  defaultRoute: boolean
  /** It has an IPv6 default route. */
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
  /** By the routes and devices of this host: the underlay's MTU. */
  mtu: number
  /** A smaller path MTU that a router has reported recently (ICMP "fragmentation needed"); null: none. */
  refused: number | null
}

/** Facts of the host's own namespace that the desired state depends on. */
export interface HostFacts {
  /** The links that have an address or an IPv4 route. */
  links: { name: string; mtu: number; maxMtu?: number; up: boolean }[]
  /** With prefix length. `transient`: an IPv6 address that will soon be gone, such as a privacy address. */
  addresses: { device: string; address: string; transient?: true }[]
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
