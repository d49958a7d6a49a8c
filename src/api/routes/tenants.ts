/** `/api/v1/tenants`. A tenant's token sees only its own, and a limited node only those that it serves. */
import type { Catalog } from "../../model/catalog.ts"
import { requireFeature } from "../../model/features.ts"
import { notFound } from "../../model/lookup.ts"
import { foldName } from "../../model/names.ts"
import { ALL_TENANTS, DEFAULT_TENANT, mayServe, quotasSchema, type TenantView } from "../../model/tenant.ts"
import { type Route, type RouteCall, route } from "../route.ts"
import { standardRoutes } from "./resource.ts"

const { list, create, get, remove } = standardRoutes("tenants")

export const tenantRoutes: Route[] = [
  route({
    ...list,
    summary: "List the tenants by name, with their quotas and what they have",
    spansTenants: true,
    handle: tenantViews,
  }),
  route({
    ...create,
    summary: "Create a tenant",
    object: ({ body }) => body.name,
    async handle({ node, body, waitFor }) {
      // The leader checks too, but an older one does not know the call.
      requireFeature(node.catalog, "tenants", "tenant create")
      const { tenant, revision } = await node.cluster.createTenant(body)
      await waitFor(revision)
      return { ...tenant, networks: 0, endpoints: 0 }
    },
  }),
  route({
    ...get,
    summary: "Show a tenant",
    spansTenants: true,
    handle: (call) => tenantView(call, call.params.ref!),
  }),
  route({
    method: "POST",
    path: "/api/v1/tenants/:ref/update",
    operationId: "updateTenant",
    summary: "Change the quotas of a tenant; null removes one, and an omitted one keeps its value",
    requirement: "full",
    spansTenants: true,
    body: quotasSchema,
    answer: get.answer,
    change: "tenant update",
    async handle(call) {
      const { name } = await tenantView(call, call.params.ref!)
      await call.waitFor((await call.node.cluster.updateTenant({ name, ...call.body })).revision)
      return tenantView(call, name)
    },
  }),
  route({
    ...remove,
    summary: "Remove a tenant that owns nothing, and revoke its tokens",
    spansTenants: true,
    async handle(call) {
      const { name } = await tenantView(call, call.params.ref!)
      await call.waitFor((await call.node.cluster.removeTenant({ name })).revision)
    },
  }),
]

type Call = Pick<RouteCall<unknown, unknown>, "node" | "tenant">

async function tenantView(call: Call, reference: string): Promise<TenantView> {
  const views = await tenantViews(call)
  const view = views.find(({ id }) => id === foldName(reference))
  if (view) return view
  const names = views.map(({ name }) => name)
  throw notFound("tenant", reference, names)
}

async function tenantViews({ node, tenant }: Call): Promise<TenantView[]> {
  const catalog = await node.completeCatalog(null)
  const byDefault = { id: DEFAULT_TENANT, name: DEFAULT_TENANT, maxNetworks: null, maxEndpoints: null, created: null }
  const isAsked = tenant === ALL_TENANTS || tenant === DEFAULT_TENANT
  const hasDefault = isAsked && mayServe(catalog.nodes.get(node.id) ?? {}, DEFAULT_TENANT)
  const records = [...catalog.records("tenants").values(), ...(hasDefault ? [byDefault] : [])]
  const usage = usageByTenant(catalog)
  const views = records.map((record) => ({ ...record, ...(usage.get(record.name) ?? { networks: 0, endpoints: 0 }) }))
  return views.sort((a, b) => (a.id < b.id ? -1 : 1))
}

function usageByTenant(catalog: Catalog): Map<string, Pick<TenantView, "networks" | "endpoints">> {
  const usage = new Map<string, Pick<TenantView, "networks" | "endpoints">>()
  for (const { id, tenant } of catalog.networks.values()) {
    const { networks = 0, endpoints = 0 } = usage.get(tenant) ?? {}
    usage.set(tenant, { networks: networks + 1, endpoints: endpoints + catalog.endpointCount(id) })
  }
  return usage
}
