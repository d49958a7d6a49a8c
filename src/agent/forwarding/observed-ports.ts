/** Lists the published ports that a node observes: those of its endpoints, and those of services. */
import { type Family, familyOf } from "../../model/addresses/ip.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import { EGRESS_BRIDGE_NAME } from "../../model/kernel/dataplane.ts"
import { portsOfFamily } from "../../model/kernel/firewall.ts"
import type { PortMapping } from "../../model/ports/port-mapping.ts"
import { formatHostPorts } from "../../model/ports/port-mapping-text.ts"
import type { ServicePortState } from "../../model/services/ports.ts"
import { DEFAULT_TENANT } from "../../model/tenants/tenant.ts"
import { portsOf } from "../../overlay/desired-egress.ts"
import { FAMILIES } from "../../packets/fields.ts"

/** A published port or range in one address family. */
export interface ObservedPort extends Pick<PortMapping, "protocol" | "address" | "hostPort" | "count"> {
  /** The port as users read it, such as `0.0.0.0:8080/tcp`. No two ports of a node have the same subject. */
  subject: string
  family: Family
  tenant: string
  /** The workload or service, such as `service web`. */
  owner: string
  /** The destination after this host's NAT and its device, or the reason why no connection is forwarded now. */
  target: { to: string; port: number; device: string } | string
  /** The number of members that get a service's connections in turn. A workload's port has none. */
  members: number
}

export function observedPorts(
  clusterState: ClusterState,
  nodeId: string,
  servicePorts: readonly ServicePortState[],
): ObservedPort[] {
  const tenantOf = (networkId: string) => clusterState.networks.get(networkId)?.tenant ?? DEFAULT_TENANT
  const ofEndpoints = [...clusterState.indexOfNode(nodeId).publishers.values()].flatMap((endpoint) =>
    FAMILIES.flatMap((family) =>
      portsOfFamily(portsOf(endpoint), family).map((mapping) => ({
        ...hostSide(mapping, family),
        tenant: tenantOf(endpoint.networkId),
        owner: endpoint.workload,
        target: { to: mapping.to, port: mapping.port, device: EGRESS_BRIDGE_NAME },
        members: 0,
      })),
    ),
  )
  const byNumber = Map.groupBy(servicePorts, ({ protocol, hostPort }) => `${protocol} ${hostPort}`)
  const ofServices = [...clusterState.publishedServices.values()].flatMap(({ name, networkId, publish }) =>
    publish.flatMap((mapping) =>
      (byNumber.get(`${mapping.protocol} ${mapping.hostPort}`) ?? [])
        .filter((port) => isPortOf(mapping, port))
        .map((port) => ({
          ...hostSide(port, port.family),
          tenant: tenantOf(networkId),
          owner: `service ${name}`,
          target: targetOf(port),
          members: port.nodes.length,
        })),
    ),
  )
  return [...ofEndpoints, ...ofServices]
}

function hostSide(mapping: Pick<PortMapping, "protocol" | "address" | "hostPort" | "count">, family: Family) {
  const { protocol, address, hostPort, count } = mapping
  const ports = formatHostPorts({ ...mapping, address: address ?? (family === 6 ? "::" : null) })
  return { protocol, address, hostPort, count, family, subject: `${ports}/${protocol}` }
}

/** Returns true if a service's mapping has led to this port, which has the mapping's protocol and number. */
function isPortOf({ address }: PortMapping, port: ServicePortState): boolean {
  if (address === null || address === port.address) return address === port.address
  return address === "::" && port.address === null && port.family === familyOf(address)
}

function targetOf({
  isOpen,
  hostPort,
  takenPorts,
  nodes,
  transitPort,
  device,
}: ServicePortState): ObservedPort["target"] {
  if (!isOpen || takenPorts?.includes(hostPort)) return "a program of this host has the port"
  return nodes[0] === undefined ? "the service has no usable member" : { to: nodes[0], port: transitPort, device }
}
