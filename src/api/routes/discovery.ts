/** The route of Prometheus' `http_sd_configs`. */
import * as z from "zod"
import { sortedBy } from "../../base/sort.ts"
import { isHost } from "../../model/endpoints/endpoint-kind.ts"
import { scrapeTargets, targetGroupSchema } from "../../model/endpoints/scrape-targets.ts"
import { DISCOVERY_PATH } from "../access.ts"
import { route } from "../route.ts"
import { monitoredNetworks } from "../visibility.ts"
import { networkQuery } from "./resource.ts"

export const discoveryRoute = route({
  method: "GET",
  path: DISCOVERY_PATH,
  operationId: "listPrometheusTargets",
  summary: "List the containers and workloads of all nodes, or of one network, as targets for Prometheus",
  requirement: "read",
  spansTenants: true,
  isCostly: true,
  query: networkQuery,
  answer: { status: 200, schema: z.array(targetGroupSchema) },
  async handle(call) {
    const { node, query } = call
    const { clusterState } = node
    const own = monitoredNetworks(call)
    // A workload's parameter is not looked up, because the error would suggest the names of other networks.
    if (own)
      return scrapeTargets(
        clusterState,
        own.filter(({ name }) => name === (query.network ?? name)),
      )
    const networks =
      query.network === undefined ? [...clusterState.networks.values()] : [clusterState.get("networks", query.network)]
    // A Prometheus on this host reaches only the networks of `attach --host`.
    const reached = new Set(
      clusterState.endpointsOfNode(node.id).flatMap((each) => (isHost(each) ? each.networkId : [])),
    )
    return scrapeTargets(
      await node.completeClusterState(networks.map(({ id }) => id)),
      sortedBy(networks, ({ id, name }) => `${reached.has(id) ? 0 : 1} ${name}`),
    )
  },
})
