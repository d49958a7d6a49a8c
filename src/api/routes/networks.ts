/** `/api/v1/networks`: networks with the endpoints of all nodes, and connecting workloads to them. */
import * as z from "zod"
import { usesReservations } from "../../agent/reservations/reclaim.ts"
import type { Services } from "../../agent/services.ts"
import type { Catalog } from "../../model/catalog.ts"
import { connectSpecSchema, endpointViewSchema } from "../../model/endpoint.ts"
import { nameSchema } from "../../model/names.ts"
import type { NetworkRecord, NetworkView } from "../../model/network.ts"
import { endpointView, networkProblems, networkView, spoofWithoutMulticast } from "../../model/views.ts"
import { type Route, route, flagSchema } from "../route.ts"
import { requireFeature } from "../../model/features.ts"
import { standardRoutes } from "./resource.ts"
import { validateSubnets, withDefaultSubnet } from "../../model/addresses/network-subnets.ts"
import { featureOfNetwork, networkSettings } from "../../model/network-settings.ts"

const { list, create, get, remove } = standardRoutes("networks")

export const networkRoutes: Route[] = [
  route({
    ...list,
    summary: "All networks, by name",
    async handle({ node, dataplane }) {
      const catalog = await node.completeCatalog(null)
      const networks = [...catalog.networks.values()]
      networks.sort((a, b) => (a.name < b.name ? -1 : 1))
      return networks.map((network) => show(dataplane, catalog, network))
    },
  }),
  route({
    ...create,
    summary: "Create a network; omitted fields get defaults",
    object: ({ body }) => body.name,
    async handle({ node, dataplane, tunnel, body, waitFor }) {
      // The leader checks the features too, but an older one would not name the nodes.
      const use = featureOfNetwork(networkSettings(body, validateSubnets(body) ?? withDefaultSubnet(body)))
      if (use) requireFeature(node.catalog, use.feature, `network ${body.name} with ${use.what}`)
      if (body.secure) {
        requireFeature(node.catalog, "tunnel", "--secure")
        tunnel?.requireWireguard("--secure")
      }
      const { network, revision } = await node.cluster.createNetwork(body)
      await waitFor(revision)
      const problems = [...networkProblems(node.catalog, network), ...spoofWithoutMulticast(network)]
      return { ...show(dataplane, node.catalog, network), ...(problems.length > 0 && { problems }) }
    },
  }),
  route({
    ...get,
    summary:
      "Show a network by id, unique id prefix or name; with kernel, also its current state in this node's kernel",
    query: z.strictObject({ kernel: flagSchema }),
    async handle({ node, dataplane, params, query }) {
      const network = node.catalog.get("networks", params.ref!)
      const view = show(dataplane, await node.completeCatalog([network.id]), network)
      return query.kernel ? { ...view, kernel: dataplane.kernelView(network.id) } : view
    },
  }),
  route({
    ...remove,
    summary: "Remove a network; with force, its endpoints too; with prune, only if no stopped container needs it",
    query: z.strictObject({ force: flagSchema, prune: flagSchema }),
    async handle({ node, params, query, waitFor }) {
      const { revision } = await node.cluster.removeNetwork({
        id: node.catalog.get("networks", params.ref!).id,
        force: query.force,
        ...(query.prune && usesReservations(node) && { prune: { exceptNode: null } }),
      })
      await waitFor(revision)
    },
  }),
  route({
    method: "POST",
    path: "/api/v1/networks/:ref/connect",
    operationId: "connectWorkload",
    summary: "Connect a running workload of this node to an additional network",
    requirement: "full",
    body: connectSpecSchema,
    answer: { status: 201, schema: endpointViewSchema },
    change: "network connect",
    object: ({ params, body }) => `${body.workload}.${params.ref}`,
    async handle({ node, connections, params, body }) {
      return endpointView(node.catalog, await connections.connect(params.ref!, body))
    },
  }),
  route({
    method: "POST",
    path: "/api/v1/networks/:ref/disconnect",
    operationId: "disconnectWorkload",
    summary: "Disconnect a running workload of this node from a network",
    requirement: "full",
    body: z.strictObject({ workload: nameSchema }),
    answer: { status: 204 },
    change: "network disconnect",
    object: ({ params, body }) => `${body.workload}.${params.ref}`,
    async handle({ connections, params, body }) {
      await connections.disconnect(params.ref!, body.workload)
    },
  }),
]

function show(dataplane: Services["dataplane"], catalog: Catalog, network: NetworkRecord): NetworkView {
  return networkView(catalog, network, dataplane.localNetwork(network.id))
}
