/** The state that the egress bridge should have, and the ports published on this node. */
import type { Catalog } from "../model/catalog.ts"
import { bareIp } from "../model/addresses/ip.ts"
import { parseInterfaceAddress, subnetOf } from "../model/addresses/ipv4.ts"
import {
  EGRESS_PORT_INDEX_BASE,
  CONTAINER_EGRESS_IFNAME,
  type EgressIpv6,
  type EgressState,
  egressDevice,
  type NamespacePath,
  type PortState,
} from "../model/kernel/dataplane.ts"
import type { Egress, EndpointRecord } from "../model/endpoint.ts"
import { linkLocalOf, macOfIpv4, macOfIpv6, hostVethMac } from "../model/addresses/mac.ts"
import type { PublishedPort } from "../model/kernel/firewall.ts"
import type { HostFacts } from "../model/kernel/observed.ts"
import { ANY_IPV6, isOnLoopback } from "../model/port-mapping.ts"
import { forwardingDevices } from "./egress-ipv4.ts"
import { egressIpv6OfId } from "./egress-ipv6.ts"
import { EGRESS_PORT_FLAGS, PUBLISHED_PORT_FLAGS } from "./operations.ts"
import { type NodeView, isLocalPort, selfConfiguration } from "./desired-network.ts"

/** The same for ports with IPv6 only, which have 2^28 of them. */
const IPV6_ONLY_PORT_INDEX_BASE = 1_073_741_824
/** Above the 1024 of Docker's routes: another network's default route is preferred, and Docker can still add one. */
const IPV6_ONLY_ROUTE_METRIC = 2_048

/** The egress port of a local endpoint; null if it has no egress. `bridgesFiltered` is that of HostFacts. */
export function egressPort(
  catalog: Catalog,
  endpoint: EndpointRecord,
  mtu: number,
  bridgesFiltered: boolean,
): PortState | null {
  const { egress } = endpoint
  if (egress === null) return null
  const address = parseInterfaceAddress(egress.ip)
  return {
    endpointId: endpoint.id,
    device: egressDevice(endpoint.id),
    index: EGRESS_PORT_INDEX_BASE + address.address - subnetOf(address).address,
    mac: hostVethMac(`egress/${endpoint.id}`),
    flags: bridgesFiltered && endpoint.ports?.length ? PUBLISHED_PORT_FLAGS : EGRESS_PORT_FLAGS,
    bandwidth: endpoint.bandwidth,
    workload: {
      netns: endpoint.netns ?? "",
      ifname: egress.ifname,
      mac: macOfIpv4(address.address),
      mtu,
      ...egressInterface(egress, macOfIpv4(address.address)),
      ...selfConfiguration(catalog, endpoint),
    },
  }
}

function egressInterface({ ip, gateway, ip6, gateway6 }: Egress, mac: string) {
  const routes = [{ dst: "default", via: gateway }]
  if (!ip6 || !gateway6) return { addresses: [ip], routes }
  return { addresses: [ip, ip6, linkLocalOf(mac)], routes: [...routes, { dst: "default", via: gateway6 }] }
}

/**
 * The port of an endpoint whose IPv4 way out is another program's. It follows from the endpoint's id, so nothing is
 * stored. `bridge` is the bridge's IPv6 address.
 */
export function ipv6OnlyPort(endpointId: string, netns: NamespacePath, bridge: string, mtu: number): PortState {
  const mac = ipv6OnlyMac(endpointId)
  return {
    endpointId,
    device: egressDevice(endpointId),
    index: IPV6_ONLY_PORT_INDEX_BASE + Number.parseInt(endpointId.slice(0, 7), 16),
    mac: hostVethMac(`egress/${endpointId}`),
    flags: EGRESS_PORT_FLAGS,
    workload: {
      netns,
      ifname: CONTAINER_EGRESS_IFNAME,
      mac,
      mtu,
      addresses: [egressIpv6OfId(endpointId, bridge), linkLocalOf(mac)],
      routes: [{ dst: "default", via: bareIp(bridge), metric: IPV6_ONLY_ROUTE_METRIC }],
    },
  }
}

/** The MAC of the workload's end of an `ipv6OnlyPort`. */
export function ipv6OnlyMac(endpointId: string): string {
  return macOfIpv6(`egress/${endpointId}`)
}

/**
 * The egress bridge; null while no local endpoint has egress and no service is published, whose ports need the same
 * forwarding and guards. `address` is its gateway with prefix length (`chooseEgressAddress`). `ipv6Only` has the ports of endpoints whose records have no egress.
 */
export function desiredEgress(
  catalog: Catalog,
  view: NodeView,
  address: string,
  facts: HostFacts,
  ipv6: EgressIpv6 | null = null,
  ipv6Only: (endpointId: string) => PortState | null = () => null,
): EgressState | null {
  const node = catalog.nodes.get(view.nodeId)
  if (!node) return null
  const ports = new Map<string, PortState>()
  for (const endpoint of catalog.endpointsOfNode(view.nodeId)) {
    if (!isLocalPort(endpoint, view)) continue
    const port =
      egressPort(catalog, endpoint, node.underlayMtu, facts.bridgesFiltered ?? false) ?? ipv6Only(endpoint.id)
    if (port) ports.set(endpoint.id, port)
  }
  if (ports.size === 0 && catalog.publishedServices.size === 0) return null
  const loopback = publishedPorts(catalog, view.nodeId).some(isOnLoopback)
  return { ...egressBase(address, node.underlayMtu, facts), loopback, ports, ipv6 }
}

/** The bridge without ports, which the first endpoint with egress needs. */
export function egressBase(
  address: string,
  mtu: number,
  facts: HostFacts,
): Omit<EgressState, "ports" | "loopback" | "ipv6"> {
  const mac = macOfIpv4(parseInterfaceAddress(address).address)
  return { address, mac, mtu, forwarding: forwardingDevices(facts) }
}

/** The published ports of this node's endpoints, in a stable order. */
export function publishedPorts(catalog: Catalog, nodeId: string): PublishedPort[] {
  const published = [...catalog.indexOfNode(nodeId).publishers.values()].flatMap(portsOf)
  // Ports published on one address precede those on all addresses.
  const order = ({ address, protocol, hostPort }: PublishedPort) =>
    (address === null || address === ANY_IPV6 ? 2 << 16 : 0) + (protocol === "udp" ? 1 << 16 : 0) + hostPort
  return published.sort((a, b) => order(a) - order(b) || (String(a.address) < String(b.address) ? -1 : 1))
}

const portsOfRecords = new WeakMap<EndpointRecord, PublishedPort[]>()

/** Returns the same objects for the same record, so that two lists can be compared by identity. */
function portsOf(endpoint: EndpointRecord): PublishedPort[] {
  return portsOfRecords.getOrInsertComputed(endpoint, ({ ports, egress }) => {
    if (!ports || egress === null) return []
    const targets = { to: bareIp(egress.ip), ...(egress.ip6 ? { to6: bareIp(egress.ip6) } : {}) }
    return ports.map((mapping) => ({ ...mapping, ...targets }))
  })
}
