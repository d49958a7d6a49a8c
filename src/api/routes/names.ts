/** `/api/v1/names`: lists, adds, shows and removes the DNS records and forwarded zones of networks. */
import { sortedBy } from "../../base/sort.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import type { NameRecord } from "../../model/dns/name.ts"
import { describeName, nameSettings } from "../../model/dns/settings.ts"
import { nameView, nameWarnings } from "../../model/dns/view.ts"
import { notFound } from "../../model/lookup.ts"
import { type ApiRoute, route } from "../route.ts"
import { listedParts, networkIdsOf, networkQuery, standardRoutes } from "./resource.ts"
import { settle, withProblems } from "./settle.ts"
import { nameResolutionRoute } from "./name-resolution.ts"

const { list, create, get, remove } = standardRoutes("names")

export const nameRoutes: ApiRoute[] = [
  nameResolutionRoute,
  route({
    ...list,
    summary: "List the records and zones of all networks, or of one, by network and name",
    query: networkQuery,
    isCostly: true,
    async handle({ query: { network }, node }) {
      const records = listedParts(node.clusterState, "names", network)
      const complete = await node.completeClusterState(networkIdsOf(records))
      const views = records.flatMap((each) => (complete.networks.has(each.networkId) ? nameView(complete, each) : []))
      return sortedBy(views, (view) => `${view.network} ${view.name}`)
    },
  }),
  route({
    ...create,
    summary: "Add a record or a forwarded zone; an equal one that exists is returned",
    change: "name add",
    object: ({ body }) => `${body.network}: ${describeName(nameSettings(body))}`,
    async handle({ body: { network: reference, ...request }, ...call }) {
      const { node } = call
      const network = node.clusterState.get("networks", reference)
      const { record, revision } = await node.cluster.addName({
        ...request,
        networkId: network.id,
        author: call.author(),
      })
      const problems = await settle(call, { what: `name ${record.name}`, revision, networkIds: [network.id] })
      const complete = await node.completeClusterState([network.id])
      return withProblems(nameView(complete, record), [...problems, ...nameWarnings(complete, network, record)])
    },
  }),
  route({
    ...get,
    summary: "Show a record or a zone by id",
    async handle({ node, params }) {
      const record = withId(node.clusterState, params.ref!)
      return nameView(await node.completeClusterState([record.networkId]), record)
    },
  }),
  route({
    ...remove,
    summary: "Remove a record or a zone by id",
    answer: { status: 204, mayWarn: true },
    async handle(call) {
      const { id, name, networkId } = withId(call.node.clusterState, call.params.ref!)
      const { revision } = await call.node.cluster.removeName({ id, author: call.author() })
      return settle(call, { what: `name ${name}`, revision, networkIds: [networkId] })
    },
  }),
]

/** Returns a name's record. Only the id identifies it, because several networks may have the same name. */
function withId(clusterState: ClusterState, id: string): NameRecord {
  const record = clusterState.records("names").get(id)
  if (!record) throw notFound("name", id)
  return record
}
