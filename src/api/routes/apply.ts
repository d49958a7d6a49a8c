/** `/api/v1/apply` and `/api/v1/export`: the networks, rules, routes and services of the cluster as one file. */
import { OvlError } from "../../base/errors.ts"
import { compareTexts } from "../../base/sort.ts"
import { forEachInSlices, sortInSlices } from "../../linux/slices.ts"
import type { Catalog } from "../../model/catalog.ts"
import { serversKnow } from "../../model/features.ts"
import {
  type ApplyRequest,
  applyRequestSchema,
  type ApplyView,
  applyViewSchema,
  checkSize,
  requireFeatures,
  summaryOf,
} from "../../model/file/apply.ts"
import { exportedNetworks, fillFile } from "../../model/file/entries.ts"
import { clusterFileSchema, type NetworkEntry } from "../../model/file/schema.ts"
import { longJsonResponse } from "../render-json.ts"
import { type Route, type RouteCall, route } from "../route.ts"
import { admitVni } from "./networks.ts"
import { relayWarnings } from "./route-relays.ts"
import { checkNewPorts, lossWarnings } from "./services.ts"
import { settle, withProblems } from "./settle.ts"

/** JSON may be longer than the YAML of a file. */
const APPLY_BODY_MAX_BYTES = 4_194_304

export const applyRoutes: Route[] = [
  route({
    method: "POST",
    path: "/api/v1/apply",
    operationId: "applyFile",
    summary: "Create and change the networks, rules, routes and services of a file in one transaction",
    requirement: "write",
    body: applyRequestSchema,
    bodyMaxBytes: APPLY_BODY_MAX_BYTES,
    answer: { status: 200, schema: applyViewSchema },
    change: "apply",
    object: ({ body, result }) => (body.dryRun ? null : auditText(body, result as ApplyView | null)),
    async handle({ body, ...call }) {
      checkSize(body)
      // The leader checks too, but an older one does not know the call.
      requireFeatures(call.node.catalog, body)
      checkOwnHost(call, body)
      const earlier = new Map(call.node.catalog.records("services"))
      const earlierRoutes = new Map(call.node.catalog.records("routes"))
      // An older leader refuses the field, and has no routes.
      const isByTenant = call.caller.tenants !== null && serversKnow(call.node.catalog.nodes.values(), "network_routes")
      const request = { ...body, tenant: call.node.catalog.tenant, ...(isByTenant && { isByTenant }) }
      const {
        changes,
        foreign,
        unlisted,
        problems = [],
        stopsTraffic,
        ...stored
      } = await call.node.cluster.applyFile(request)
      if (body.dryRun) return withProblems({ changes, foreign, unlisted }, problems)
      const hint = "the file is applied, but what it forbids may still pass on those nodes; see `ovl status` there"
      const { tenant } = request
      const lags = await settle(call, {
        what: "apply",
        ...stored,
        tenant,
        ifUnconfirmed: stopsTraffic ? hint : undefined,
      })
      const losses = await lossWarnings(call, stored.serviceIds, earlier)
      const relays = await relayWarnings(call, earlierRoutes)
      return withProblems({ changes, foreign, unlisted }, [...lags, ...problems, ...losses, ...relays])
    },
  }),
  route({
    method: "GET",
    path: "/api/v1/export",
    operationId: "exportFile",
    summary: "All networks with their rules, routes and services, as a file for apply",
    requirement: "read",
    answer: { status: 200, schema: clusterFileSchema },
    isCostly: true,
    async handle({ node }) {
      if (await node.catchUp()) return exported(node.catalog.of(node.catalog.tenant))
      const message = "export: no leader answers, so this node may lack recent changes"
      throw new OvlError("no_leader", message, { hint: "see `ovl status`, then try again" })
    },
  }),
]

async function exported(catalog: Catalog): Promise<Response> {
  const networks = await sortInSlices(exportedNetworks(catalog), (a, b) => compareTexts(a.network.name, b.network.name))
  const entries = new Map<string, NetworkEntry>()
  await forEachInSlices(fillFile(entries, networks), () => {})
  return longJsonResponse({ networks: entries }, 1)
}

/** As `network create` and `service create`. Errors: wireguard_missing, port_taken, forbidden. */
function checkOwnHost(call: Omit<RouteCall<unknown, unknown>, "body">, file: ApplyRequest) {
  const catalog = call.node.catalog.of(call.node.catalog.tenant)
  const networks = Object.entries(file.networks ?? {})
  if (networks.some(([name, { secure }]) => secure && !catalog.findNetwork(name)?.secure))
    call.tunnel?.requireWireguard("secure")
  for (const [name, { vni }] of networks) if (vni !== catalog.findNetwork(name)?.vni) admitVni(call, vni)
  const ports = networks.flatMap(([, { services = {} }]) =>
    Object.values(services).flatMap(({ publish = [] }) => publish),
  )
  const present = [...catalog.publishedServices.values()].flatMap(({ publish }) => publish)
  checkNewPorts(call, ports.map(String), present)
}

/** `shop --prune: 2 created, 1 removed`. The events name each object. */
function auditText({ name = "-", prune, adopt }: ApplyRequest, result: ApplyView | null): string {
  return `${name}${adopt ? " --adopt" : ""}${prune ? " --prune" : ""}${result ? `: ${summaryOf(result.changes)}` : ""}`
}
