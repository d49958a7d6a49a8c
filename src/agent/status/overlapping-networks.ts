/**
 * Warns about workloads on networks with overlapping subnets. A namespace has one routing table. On two networks with
 * overlapping subnets, all traffic for the overlap goes to one of them. Some setups want this (a sniffer, for example),
 * so it is allowed and reported.
 */
import { parseSubnet, subnetsOverlap } from "../../model/addresses/ip.ts"
import type { Catalog } from "../../model/catalog.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import type { NetworkRecord } from "../../model/network.ts"
import type { Problem } from "../../model/node.ts"

type NetworkSubnets = Pick<NetworkRecord, "id" | "name" | "subnets">

/** Returns a warning for each pair of overlapping networks that are attached to the same namespace on this node. */
export function overlapProblems(catalog: Pick<Catalog, "networks" | "endpointsOfNode">, nodeId: string): Problem[] {
  const localEndpoints = catalog.endpointsOfNode(nodeId).filter((each) => each.netnsId !== null)
  const problems: Problem[] = []
  for (const namespaceEndpoints of Map.groupBy(localEndpoints, ({ netnsId }) => netnsId).values()) {
    if (namespaceEndpoints.length > 1) problems.push(...problemsOf(namespaceEndpoints, catalog))
  }
  return problems
}

function problemsOf(namespaceEndpoints: readonly EndpointRecord[], catalog: Pick<Catalog, "networks">): Problem[] {
  const networks = new Map(namespaceEndpoints.map((each) => [each.networkId, catalog.networks.get(each.networkId)]))
  const known = [...networks.values()].filter((network) => network !== undefined)
  return known.flatMap((one, at) =>
    known.slice(at + 1).flatMap((two) => {
      const overlapText = describeOverlap(one, two)
      return overlapText === null ? [] : [problem(namespaceEndpoints[0]!.workload, one, two, overlapText)]
    }),
  )
}

function problem(workload: string, one: NetworkSubnets, two: NetworkSubnets, overlapText: string): Problem {
  return {
    code: "networks_overlap",
    message: `workload ${workload} is on ${one.name} and ${two.name}, whose subnets overlap (${overlapText}): its traffic for the overlap reaches only one of them`,
    hint: "use one workload per network, or create a network without --subnet, which gets a free one",
    level: "warning",
  }
}

function describeOverlap(one: NetworkSubnets, two: NetworkSubnets): string | null {
  for (const { subnet: first } of one.subnets) {
    const second = two.subnets.find(({ subnet }) => subnetsOverlap(parseSubnet(first), parseSubnet(subnet)))
    if (second) return first === second.subnet ? `both are ${first}` : `${first} and ${second.subnet}`
  }
  return null
}
