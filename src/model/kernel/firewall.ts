/** The desired state of the host's firewall and of the anti-spoofing rules. `kernel/` turns it into rules. */
import type { ExposedPort } from "../host-member.ts"
import { ANY_IPV6, IPV6_LOOPBACK, isIpv6Only, type PortMapping } from "../port-mapping.ts"
import type { IngressState } from "../services/ingress.ts"

/** The tables of iptables that ovl has chains in. */
export const TABLES = ["raw", "mangle", "filter", "nat"] as const
export type TableName = (typeof TABLES)[number]

/** Without iptables, ovl has tables of its own: `ip ovl-filter` stands for `ip filter`. */
export const NATIVE_TABLE_PREFIX = "ovl-"

export const CHAIN_PREFIX = "OVL-"
export const USER_CHAIN = "OVL-USER"
/** The tunnel's table in nf_tables, of the family `inet`. */
export const TUNNEL_TABLE = "ovl-wg"
/** What limited nodes may send through the tunnel, also of the family `inet`. */
export const SENDERS_TABLE = "ovl-limited"
/** The guard of the host's own endpoints, also of the family `inet`. */
export const MEMBER_TABLE = "ovl-host"

/** A bridge port and the source addresses that it may use. */
export interface AntiSpoofPort {
  device: string
  mac: string
  /** Without prefix length, of both families. */
  addresses: readonly string[]
  /** It may use any addresses. */
  isRouter?: true
  /** The bridge would send its floods back to it. */
  isHairpin?: true
}

/** The port of the router of routes. It may send from their destinations, but not as a member. */
export interface RouterPort {
  device: string
  sources: readonly string[]
  /** The network's subnets. */
  except: readonly string[]
}

export type AntiSpoofState =
  /** A hidden namespace: all ports but vxlan1 are workloads'. */
  | {
      place: "overlay"
      gateways: readonly string[]
      allowSpoof: boolean
      hasServices?: true
      /** A multicast network with services. */
      hasResponder?: true
      hasRouter?: true
      /** The gateways are the source of health checks, whose replies must reach them. */
      hasChecks?: true
      routerPorts?: readonly RouterPort[]
      ports: readonly AntiSpoofPort[]
    }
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

/** VXLAN packets from a failed node with the frames of an endpoint that was taken from it. */
export interface FormerOwner {
  /** The outer source address and UDP destination port. */
  source: string
  port: number
  vni: number
  /** The frame's source; null: any. */
  mac: string | null
}

/** The VXLAN packets of ovl's networks that this node sends and receives outside the tunnel. */
export interface OwnVxlan {
  /** This node's VTEP. */
  local: string
  port: number
  firstVni: number
  lastVni: number
}

/** An interface of the host itself on a network. */
export interface HostMember {
  device: string
  /** Without prefix length. */
  addresses: readonly string[]
  subnets: readonly string[]
  exposed: readonly ExposedPort[]
  isSecure: boolean
}

/** The relay of a route reaches the host's own addresses in the route's destination. */
export interface RelayInput {
  /** Its address on the egress bridge. */
  from: string
  to: string
  /** The host has had a route of its own to the destination: these packets never take its default route. */
  avoidsDefault?: true
}

export interface GuardResult {
  exists: boolean
  hasChanged: boolean
}

/** The host's firewall rules. A part that is null has no chains. */
export interface FirewallState {
  /** VXLAN packets with these VNIs (null: all) are accepted from these VTEPs only. */
  vxlan: { port: number; vnis: readonly number[] | null; members: readonly string[] } | null
  /** Packets from the WireGuard devices are accepted; the table `inet ovl-wg` restricts them. */
  tunnel?: boolean
  /** These packets are dropped. Default: none. */
  formerOwners?: readonly FormerOwner[]
  /** What their guard admits also passes a policy of DROP. Default: none. */
  hostMembers?: readonly HostMember[]
  /** The UDP ports of relays for WireGuard clients, which pass a policy of DROP. Default: none. */
  wireguard?: { ports: readonly number[]; ipv6: boolean }
  /** Default: none. */
  relayInputs?: readonly RelayInput[]
  /** The ports of services. They need `vxlan` and `egress`. Default: none. */
  ingress?: IngressState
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
