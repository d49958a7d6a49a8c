/** `/api/v1/resolve`: says where a name leads, for one workload or for any workload of this node. */
import * as z from "zod"
import { oneReplica } from "../../agent/reachability/typed-names.ts"
import { OvlError } from "../../base/errors.ts"
import { sortedBy } from "../../base/sort.ts"
import { explainName } from "../../dns/explain.ts"
import { queryFor, TYPE } from "../../dns/message.ts"
import { OwnNames } from "../../dns/own-names.ts"
import { SearchListQueries } from "../../dns/resolv-conf.ts"
import { WorkloadNames } from "../../dns/workload-names.ts"
import { systemClock } from "../../linux/runtime/system-clock.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import { canonicalDomain } from "../../model/dns/domain.ts"
import { askedNameSchema, type Explanation, explanationSchema } from "../../model/dns/explanation.ts"
import { notFound } from "../../model/lookup.ts"
import { hasGateway, type NetworkRecord } from "../../model/networks/network.ts"
import { requireUpgraded } from "../../model/versions.ts"
import { type ApiRoute, route } from "../route.ts"
import { namedNetwork } from "./resource.ts"

export const nameResolutionRoute: ApiRoute = route({
  method: "GET",
  path: "/api/v1/resolve",
  operationId: "resolveName",
  summary: "Say which addresses a name gives and why: to one workload, or else on each network that has the name",
  requirement: "read",
  query: z.strictObject({ name: askedNameSchema, network: z.string().optional(), from: z.string().optional() }),
  answer: { status: 200, schema: z.array(explanationSchema) },
  isCostly: true,
  async handle({ node, query, requests, share }) {
    const name = canonicalDomain(query.name)
    if (!queryFor(name, TYPE.A))
      throw new OvlError("name_invalid", `name ${JSON.stringify(query.name)}: DNS cannot ask for it`, {
        hint: "a label between two dots has 1 to 63 characters",
      })
    const network = namedNetwork(node.clusterState, query.network)
    const clusterState = await node.completeClusterState(null)
    if (query.from === undefined) return onEachNetwork(clusterState, node.id, name, network)
    const endpoints = clusterState.endpointsNamed(oneReplica(clusterState, query.from, network?.id))
    const asker = endpoints.find(({ networkId }) => networkId === (network?.id ?? networkId))
    const reference = network ? `${query.from} on network ${network.name}` : query.from
    if (!asker) throw notFound("endpoint", reference, clusterState.namesOf("endpoints"))
    if (asker.nodeId !== node.id) requireUpgraded(clusterState.nodes.values(), "--from a workload of another node")
    const task = { endpointId: asker.id, name, networkId: network?.id }
    const result = (await requests.call([asker.nodeId], "explainName", task, { share })).get(asker.nodeId)!
    if ("answer" in result) return [result.answer]
    const message = `cannot ask node ${clusterState.nameOf("nodes", asker.nodeId)} for ${asker.workload}: ${result.failure}`
    throw new OvlError("name_unresolved", message, { hint: "see `ovl status`, or leave out --from" })
  },
})

/** Explains a name for a workload of this node that is in no Compose project, on one network after the other. */
function onEachNetwork(clusterState: ClusterState, nodeId: string, name: string, only?: NetworkRecord): Explanation[] {
  const context = {
    clusterState,
    names: new WorkloadNames(clusterState, nodeId, systemClock),
    ownNames: new OwnNames(clusterState),
    search: new SearchListQueries(systemClock, () => []),
  }
  const networks = only ? [only] : [...clusterState.of(clusterState.tenant).networks.values()]
  const all = sortedBy(networks.filter(hasGateway), (each) => each.name).map((network) => ({
    network: network.name,
    ...explainName(context, { workload: "", networks: [network] }, name),
  }))
  const known = all.filter(({ reason }) => reason !== "unknown" && reason !== "outside")
  return known.length > 0 ? known : all
}
