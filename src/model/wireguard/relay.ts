/** The relay of a network's WireGuard clients on one node: one device, and an endpoint's interface for each client. */
import { bareIp, familyOf } from "../addresses/ip.ts"
import { addressesOf, type EndpointRecord } from "../endpoint.ts"
import { isWireguardClient } from "../endpoint-kind.ts"
import type { NamespacePath } from "../kernel/dataplane.ts"
import type { PortMapping } from "../port-mapping-text.ts"
import type { WorkloadRoute } from "../routing/workload-routes.ts"

/** The default of WireGuard devices, which suits a path of 1,500 bytes in both families. */
export const WIREGUARD_MTU_BYTES = 1_420
export const RELAY_DEVICE_PREFIX = "ovlw"

/** Unique on the host, since the sockets of wireguard-go share one directory. */
export function relayDeviceName(networkId: string): string {
  return RELAY_DEVICE_PREFIX + networkId.slice(0, 11)
}

export interface RelayClient {
  publicKey: string
  ifname: string
  /** Without prefix length. */
  addresses: string[]
  routes: WorkloadRoute[]
}

export interface RelayDevice {
  ns: NamespacePath
  device: string
}

export interface WireguardRelayState extends RelayDevice {
  port: number
  subnets: string[]
  /** The sources of ICMP errors to clients, one for each family. A client takes none from its own address. */
  errorSources: string[]
  clients: RelayClient[]
}

/** A relay routes by source, so a packet or a lookup for a client must name its address. Null for other endpoints. */
export function relaySource(endpoint: EndpointRecord, to: string): string | null {
  const own = isWireguardClient(endpoint) ? addressesOf(endpoint).map(bareIp) : []
  return own.find((address) => familyOf(address) === familyOf(to)) ?? null
}

/** The ports of its node that an endpoint takes: those that it publishes, or that of its WireGuard device. */
export function hostPortsOf({ ports = [], owner }: Pick<EndpointRecord, "ports" | "owner">): PortMapping[] {
  return owner?.server ? [...ports, udpPort(owner.server.port)] : ports
}

export function udpPort(port: number): PortMapping {
  return { protocol: "udp", address: null, hostPort: port, port, count: 1 }
}
