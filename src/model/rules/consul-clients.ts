/** Decides which addresses may use Consul's API at a network's gateway on one node. */
import type { ClusterState } from "../cluster-state.ts"
import { isRouterEndpoint } from "../endpoints/endpoint-kind.ts"
import { bareAddressesOf } from "../endpoints/endpoint.ts"
import { CONSUL_PORT } from "../networks/consul-mode.ts"
import type { NetworkRecord } from "../networks/network.ts"
import { CONSUL_SELECTOR } from "../services/selector.ts"
import { allows, CONSUL_END, type Connection, resolveRule } from "./resolve.ts"

export interface ConsulClient {
  endpointId: string
  workload: string
  /** False on a closed network on which no rule to `net:consul` selects the address. */
  isAllowed: boolean
}

/**
 * Returns the network's endpoints on the node by their addresses. The router of a route is left out, because hosts
 * outside the network may be behind its address.
 */
export function consulClients(
  clusterState: ClusterState,
  network: NetworkRecord,
  nodeId: string,
): Map<string, ConsulClient> {
  const rules = [...clusterState.rulesOf(network.id)]
    .filter(({ to }) => to === CONSUL_SELECTOR)
    .map((rule) => resolveRule(clusterState, rule))
  const clients = new Map<string, ConsulClient>()
  for (const endpoint of clusterState.endpointsOfNode(nodeId)) {
    if (endpoint.networkId !== network.id || isRouterEndpoint(endpoint)) continue
    for (const address of bareAddressesOf(endpoint)) {
      const connection: Connection = { from: { address, endpoint }, to: CONSUL_END, protocol: "tcp", port: CONSUL_PORT }
      const isAllowed = !network.closed || rules.some((rule) => allows(rule, connection))
      clients.set(address, { endpointId: endpoint.id, workload: endpoint.workload, isAllowed })
    }
  }
  return clients
}
