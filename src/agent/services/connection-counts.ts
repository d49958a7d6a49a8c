/**
 * Counts the connections that this node has translated to the members of a service. The client's node translates the
 * service's address, and the member's node a published port, so the sum over all nodes has each connection once.
 */
import { runInBackground } from "../../base/steps.ts"
import { hostPrefix } from "../../model/addresses/ip.ts"
import type { RequestAnswer, RequestParams } from "../../model/diagnostics/requests.ts"
import { bareAddressesOf, type EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { hiddenNamespace, HOST_NAMESPACE, type NamespacePath } from "../../model/kernel/dataplane.ts"
import { transitPortOf } from "../../model/services/ports.ts"
import type { CalledPorts } from "../../model/services/tables.ts"
import { PAIR_RANGES } from "../../model/services/transit.ts"
import type { AgentContext } from "../components.ts"
import type { PublishedPorts } from "../dataplane/published-ports.ts"

interface Options extends Pick<AgentContext, "nodeId" | "serviceTracker" | "kernel"> {
  publishedPorts: Pick<PublishedPorts, "addressesOf">
}

export async function countConnections(
  { nodeId, serviceTracker, kernel, publishedPorts }: Options,
  { networkId, serviceId }: RequestParams<"connections">,
): Promise<RequestAnswer<"connections">> {
  const tracked = serviceTracker.services.get(serviceId)
  if (tracked?.service.networkId !== networkId) throw new Error("it does not have the service yet")
  const { service, members, standbys } = tracked
  const endpoints = [...members, ...standbys].map(({ endpoint }) => endpoint)
  const counts: Record<string, number> = {}
  const add = async (ns: NamespacePath, called: CalledPorts, addresses: (endpoint: EndpointRecord) => string[]) => {
    const found = await runInBackground(kernel.services.countConnections(ns, called))
    for (const endpoint of endpoints)
      for (const count of addresses(endpoint).flatMap((address) => found.get(address) ?? []))
        counts[endpoint.id] = (counts[endpoint.id] ?? 0) + count
  }
  const netns = hiddenNamespace(networkId)
  if (kernel.identify(netns) !== null) {
    const subnets = service.vips.map(hostPrefix)
    await add(netns, { subnets, ports: service.ports }, bareAddressesOf)
  }
  if (service.publish.length > 0 && endpoints.some((endpoint) => endpoint.nodeId === nodeId)) {
    const ports = service.publish.map((mapping) => ({ ...mapping, port: transitPortOf(service, mapping) }))
    await add(HOST_NAMESPACE, { subnets: Object.values(PAIR_RANGES), ports }, (endpoint) =>
      endpoint.nodeId === nodeId ? publishedPorts.addressesOf(endpoint) : [],
    )
  }
  return counts
}
