/** The client namespace of a network on one node: it has one WireGuard device, and an interface for each client. */
import { familyOf } from "../addresses/ip.ts"
import { bareAddressesOf, type EndpointRecord } from "../endpoints/endpoint.ts"
import { isWireguardClient } from "../endpoints/endpoint-kind.ts"
import type { NamespacePath } from "../kernel/dataplane.ts"
import type { PortMapping } from "../ports/port-mapping-text.ts"
import type { WorkloadRoute } from "../routing/workload-routes.ts"

export const CLIENT_DEVICE_PREFIX = "ovlw"

/**
 * Returns the name of a network's WireGuard device. It is unique on the host: wireguard-go's sockets share a directory.
 */
export function clientDeviceName(networkId: string): string {
  return CLIENT_DEVICE_PREFIX + networkId.slice(0, 11)
}

export interface RoutedClient {
  publicKey: string
  ifname: string
  /** The client's addresses, without prefix length. */
  addresses: string[]
  routes: WorkloadRoute[]
  /** The MTU of `--mtu`, which also limits the packets to the client. */
  mtu: number | undefined
  /** The end of `--ttl`, in RFC 3339. */
  expires: string | undefined
}

export interface ClientDevice {
  ns: NamespacePath
  device: string
}

export interface ClientNamespaceState extends ClientDevice {
  port: number
  mtu: number
  subnets: string[]
  /** The source addresses of ICMP errors to clients, one per family. A client ignores errors from its own address. */
  errorSources: string[]
  /** Set if the network has a zone, whose queries the daemon sends from the client namespace. */
  hasZones?: true
  clients: RoutedClient[]
}

/**
 * Returns the WireGuard client's address that a packet or route lookup for it must use as source, because the client
 * namespace routes by source. Returns null for other endpoints.
 */
export function namespaceSource(endpoint: EndpointRecord, to: string): string | null {
  const own = isWireguardClient(endpoint) ? bareAddressesOf(endpoint) : []
  return own.find((address) => familyOf(address) === familyOf(to)) ?? null
}

/** Returns the node's ports that an endpoint occupies: its published ports, or the port of its WireGuard device. */
export function hostPortsOf({ ports = [], owner }: Pick<EndpointRecord, "ports" | "owner">): PortMapping[] {
  return owner?.server ? [...ports, udpPort(owner.server.port)] : ports
}

export function udpPort(port: number): PortMapping {
  return { protocol: "udp", address: null, hostPort: port, port, count: 1 }
}
