/** `--single-interface`: Docker's containers leave by the network's gateway, which has their egress interfaces. */
import type { ClusterState } from "../cluster-state.ts"
import { isOfDockerDriver } from "../endpoints/endpoint-kind.ts"
import { bareAddressesOf, type EndpointRecord } from "../endpoints/endpoint.ts"
import type { NetworkRecord } from "./network.ts"
import { bareIp } from "../addresses/ip.ts"
import { subnetOfAddress } from "../addresses/network-subnets.ts"

/** Whether the gateway routes for Docker's containers. On an internal network or behind a router, they need no egress. */
export function routesAtGateway(network: NetworkRecord | undefined): boolean {
  return network?.singleInterface === true && !network.internal && !network.routers
}

/** Whether the endpoint's egress interface is in the network's namespace, and not in the workload. */
export function hasGatewayEgress({ networks }: Pick<ClusterState, "networks">, endpoint: EndpointRecord): boolean {
  return endpoint.egress !== null && isOfDockerDriver(endpoint) && routesAtGateway(networks.get(endpoint.networkId))
}

/**
 * Returns the endpoint by which a container's packets with this source address leave. Docker gives the default route to
 * any of the container's networks. If that network has no gateway of ovl, the result has no gateway's egress.
 */
export function leavingEndpoint(clusterState: ClusterState, endpoint: EndpointRecord, source: string): EndpointRecord {
  const leaving = clusterState
    .endpointsOfWorkloadOn(endpoint.nodeId, endpoint.workload, endpoint.tenant)
    .find((each) => hasGatewayEgress(clusterState, each) && bareAddressesOf(each).includes(source))
  return leaving ?? (hasGatewayEgress(clusterState, endpoint) ? { ...endpoint, egress: null } : endpoint)
}

/** Returns the endpoint with its way out as the workload sees it, which differs behind a gateway. */
export function seenFromWorkload(
  clusterState: Pick<ClusterState, "networks">,
  endpoint: EndpointRecord,
): EndpointRecord {
  if (!hasGatewayEgress(clusterState, endpoint)) return endpoint
  const { ifname, ip, ip6, networkId } = endpoint
  const { subnets } = clusterState.networks.get(networkId)!
  const gatewayOf = (address: string) => subnetOfAddress(subnets, bareIp(address))!.gateway!
  const ipv6 = endpoint.egress?.ip6 && { ip6: ip6 ?? ip, gateway6: gatewayOf(ip6 ?? ip!) }
  return { ...endpoint, egress: { ifname, ip: ip!, gateway: gatewayOf(ip!), ...ipv6 } }
}
