/** `/api/v1/networks`: networks with the endpoints of all nodes, and connecting workloads to them. */
import * as z from "zod"
import { usesReservations } from "../../agent/reservations/reclaim.ts"
import type { NodeApi } from "../../agent/node-api.ts"
import { forEachInSlices, sortInSlices } from "../../linux/slices.ts"
import type { Catalog } from "../../model/catalog.ts"
import { connectSpecSchema, endpointViewSchema } from "../../model/endpoint.ts"
import { nameSchema } from "../../model/names.ts"
import { type NetworkRecord, networkUpdateSchema, type NetworkView } from "../../model/network.ts"
import type { Problem } from "../../model/node.ts"
import { endpointView, networkProblems, networkView, spoofWithoutMulticast } from "../../model/views.ts"
import { admit } from "../access.ts"
import { longJsonResponse } from "../render-json.ts"
import { type Route, type RouteCall, route, flagSchema } from "../route.ts"
import { requireFeature } from "../../model/features.ts"
import { standardRoutes } from "./resource.ts"
import { settle, withProblems } from "./settle.ts"
import { validateSubnets, withDefaultSubnet } from "../../model/addresses/network-subnets.ts"
import { featureOfNetwork, networkSettings } from "../../model/network-settings.ts"

const { list, create, get, remove } = standardRoutes("networks")

export const networkRoutes: Route[] = [
  route({
    ...list,
    summary: "All networks, by name",
    isCostly: true,
    async handle({ node, dataplane }) {
      const catalog = await node.completeCatalog(null)
      const networks = await sortInSlices([...catalog.networks.values()], (a, b) => (a.name < b.name ? -1 : 1))
      const views: NetworkView[] = []
      await forEachInSlices(networks, (network) => views.push(show(dataplane, catalog, network)))
      return longJsonResponse(views)
    },
  }),
  route({
    ...create,
    summary: "Create a network; omitted fields get defaults",
    object: ({ body }) => body.name,
    async handle({ node, caller, dataplane, tunnel, body, waitFor }) {
      admitVni({ node, caller }, body.vni)
      // The leader checks the features too, but an older one would not name the nodes.
      const use = featureOfNetwork(networkSettings(body, validateSubnets(body) ?? withDefaultSubnet(body)))
      if (use) requireFeature(node.catalog, use.feature, `network ${body.name} with ${use.what}`)
      if (body.secure) {
        requireFeature(node.catalog, "tunnel", "--secure")
        tunnel?.requireWireguard("--secure")
      }
      const { network, revision } = await node.cluster.createNetwork({ ...body, tenant: node.catalog.tenant })
      await waitFor(revision)
      const problems = [...networkProblems(node.catalog, network), ...spoofWithoutMulticast(network)]
      return withProblems(show(dataplane, node.catalog, network), problems)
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
      return query.kernel ? { ...view, kernel: await dataplane.kernelView(network.id) } : view
    },
  }),
  route({
    method: "POST",
    path: "/api/v1/networks/:ref/update",
    operationId: "updateNetwork",
    summary: "Close or open a network, record its flows, or change its labels; omitted fields keep their values",
    requirement: "write",
    body: networkUpdateSchema,
    answer: get.answer,
    change: "network update",
    object: ({ params, body: { closed } }) =>
      `${params.ref}${closed === undefined ? "" : closed ? " closed" : " open"}`,
    async handle({ body, ...call }) {
      const { node, dataplane, params } = call
      // The leader checks too, but an older one does not know the call.
      requireFeature(node.catalog, "rules", "network update")
      const { id, name, labels } = node.catalog.get("networks", params.ref!)
      const { network, revision } = await node.cluster.updateNetwork({ id, ...body })
      const hint = "it may still be open between workloads there; see `ovl status` there, then repeat the command"
      const ifUnconfirmed = body.closed ? hint : undefined
      const problems = await settle(call, { what: `network ${name}`, revision, networkIds: [id], ifUnconfirmed })
      const absent = (body.removeLabels ?? []).filter((key) => !Object.hasOwn(labels, key))
      problems.push(...absent.map((key) => labelAbsent(name, key)))
      return withProblems(show(dataplane, await node.completeCatalog([id]), network), problems)
    },
  }),
  route({
    ...remove,
    summary: "Remove a network; with force, its endpoints too; with prune, only if no stopped container needs it",
    query: z.strictObject({ force: flagSchema, prune: flagSchema }),
    answer: { status: 204, mayWarn: true },
    async handle({ node, params, query, waitFor }) {
      const { id, name } = node.catalog.get("networks", params.ref!)
      const rules = [...node.catalog.rulesOf(id)].length
      const routes = [...node.catalog.routesOf(id)].length
      const { revision } = await node.cluster.removeNetwork({
        id,
        force: query.force,
        ...(query.prune && usesReservations(node) && { prune: { exceptNode: null } }),
      })
      await waitFor(revision)
      return [...removedWith(name, "rule", rules), ...removedWith(name, "route", routes)]
    },
  }),
  route({
    method: "POST",
    path: "/api/v1/networks/:ref/connect",
    operationId: "connectWorkload",
    summary: "Connect a running workload of this node to an additional network",
    requirement: "write",
    body: connectSpecSchema,
    answer: { status: 201, schema: endpointViewSchema },
    change: "network connect",
    object: ({ params, body }) => `${body.workload}.${params.ref}`,
    async handle({ node, connections, caller, params, body }) {
      const network = node.catalog.get("networks", params.ref!)
      const admitHost = () => admit(caller, "full", "connecting the host")
      return endpointView(node.catalog, await connections.connect(network, body, admitHost))
    },
  }),
  route({
    method: "POST",
    path: "/api/v1/networks/:ref/disconnect",
    operationId: "disconnectWorkload",
    summary: "Disconnect a running workload of this node from a network",
    requirement: "write",
    body: z.strictObject({ workload: nameSchema }),
    answer: { status: 204 },
    change: "network disconnect",
    object: ({ params, body }) => `${body.workload}.${params.ref}`,
    handle: ({ node, dataplane, connections, params, body }) =>
      dataplane.closingPorts(() => connections.disconnect(node.catalog.get("networks", params.ref!), body.workload)),
  }),
]

/** The filter for ovl's VNIs would drop the other program's frames. Errors: forbidden. */
export function admitVni({ node, caller }: Pick<RouteCall<unknown, unknown>, "node" | "caller">, vni?: number): void {
  if (vni !== undefined && node.catalog.nodes.values().some(({ usedVnis }) => usedVnis?.includes(vni)))
    admit(caller, "full", `VNI ${vni}, which another program uses,`)
}

function show(dataplane: NodeApi["dataplane"], catalog: Catalog, network: NetworkRecord): NetworkView {
  return networkView(catalog, network, dataplane.localNetwork(network.id))
}

function labelAbsent(network: string, key: string): Problem {
  const hint = `\`ovl network inspect ${network}\` shows its labels`
  return { code: "label_absent", message: `network ${network} had no label ${key}`, hint, level: "warning" }
}

function removedWith(network: string, kind: "rule" | "route", count: number): Problem[] {
  const message = `network ${network}: ${count} ${kind}${count === 1 ? "" : "s"} removed with it`
  const hint = `a new network of this name starts without ${kind}s`
  const code = kind === "rule" ? "rules_removed" : "routes_removed"
  return count === 0 ? [] : [{ code, message, hint, level: "warning" }]
}
