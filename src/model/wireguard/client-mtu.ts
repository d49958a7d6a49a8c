/** The MTU of the tunnel between a node and its WireGuard clients. */
import { hasFamily } from "../addresses/network-subnets.ts"
import type { ClusterState } from "../cluster-state.ts"
import type { NetworkRecord } from "../networks/network.ts"
import { IPV6_MTU_MIN_BYTES } from "../views.ts"
import type { EndpointRecord } from "../endpoints/endpoint.ts"

/** The default of WireGuard devices, which suits a path of 1,500 bytes. */
const WIREGUARD_MTU_BYTES = 1_420
/** The headers of IPv6, UDP and WireGuard. A client may reach its node by either family. */
const OVERHEAD_BYTES = 80
/**
 * WireGuard pads a packet to a multiple of this size, but not beyond its device's MTU. wireguard-go does not learn the
 * MTU of a device in another namespace, so a lowered MTU must be such a multiple.
 */
const PADDING_BYTES = 16

/** Returns the MTU of the node's device for a network's clients, whose packets must fit the node's uplink. */
export function clientDeviceMtu(clusterState: ClusterState, { subnets }: NetworkRecord, nodeId: string): number {
  const room = (clusterState.nodes.get(nodeId)?.underlayMtu ?? Infinity) - OVERHEAD_BYTES
  if (room >= WIREGUARD_MTU_BYTES) return WIREGUARD_MTU_BYTES
  const hasIpv6 = hasFamily(subnets, 6)
  return Math.max(room - (room % PADDING_BYTES), hasIpv6 ? IPV6_MTU_MIN_BYTES : 0)
}

/** Returns the size of the largest packet that a client's node sends into its tunnel. */
export function mtuToClient(
  clusterState: ClusterState,
  network: NetworkRecord,
  { nodeId, owner }: EndpointRecord,
): number {
  return Math.min(clientDeviceMtu(clusterState, network, nodeId), owner?.mtu ?? Infinity)
}
