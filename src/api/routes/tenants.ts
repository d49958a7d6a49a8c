/** `/api/v1/tenants`. A tenant's token sees only its own tenant, and a limited node only the tenants that it serves. */
import * as z from "zod"
import { OvlError } from "../../base/errors.ts"
import { WORKLOADS_END_WAIT_MS } from "../../base/limits.ts"
import { limitedNode } from "../../cluster/nodes/errors.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import { REQUEST_NODES_MAX } from "../../model/diagnostics/requests.ts"
import { foldName } from "../../model/names.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import {
  ALL_TENANTS,
  DEFAULT_TENANT,
  mayServe,
  membersServing,
  quotasSchema,
  type StoredUsage,
  type TenantRecord,
  type TenantView,
} from "../../model/tenants/tenant.ts"
import { PART_PLURALS, byPart } from "../../model/resources.ts"
import { nullIfUnavailable } from "../cluster-info.ts"
import { flagSchema, type ApiRoute, type RouteCall, route } from "../route.ts"
import { tenantNotFound } from "../tenant-scope.ts"
import { tenantRemoval } from "./removal-lists.ts"
import { removalSchema } from "../../model/removal.ts"
import { refuseDefault } from "../../model/tenants/tenant-removal.ts"
import { standardRoutes } from "./resource.ts"
import { settle } from "./settle.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

const UNCONFIRMED_HINT =
  "the tenant is removed, but these nodes may still run its workloads, and a server among them may accept its tokens; see `ovl status` there"
const NO_RECORDS = { networks: 0, endpoints: 0, ...byPart(() => 0) }

const { list, create, get, remove } = standardRoutes("tenants")

export const tenantRoutes: ApiRoute[] = [
  route({
    ...list,
    summary: "List the tenants by name, with their quotas and what they have",
    spansTenants: true,
    handle: (call) => tenantViews(call, tenantsOf(call)),
  }),
  route({
    ...create,
    summary: "Create a tenant",
    tenancy: "unrelated",
    object: ({ body }) => body.name,
    async handle({ node, body, waitFor }) {
      const { tenant, revision } = await node.cluster.createTenant(body)
      await waitFor(revision)
      return { ...withAllQuotas(tenant), ...NO_RECORDS, keys: 0, kvBytes: 0, sessions: 0 }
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
    tenancy: "scoped",
    async handle(call) {
      refuseOnLimitedNode(call, "update tenant")
      const { name } = tenantNamed(call, call.params.ref!)
      await call.waitFor((await call.node.cluster.updateTenant({ name, ...call.body })).revision)
      return tenantView(call, name)
    },
  }),
  route({
    ...remove,
    summary: "Remove a tenant that owns nothing, and revoke its tokens; with force, remove all that it has too",
    query: z.strictObject({ force: flagSchema }),
    answer: { status: 204, mayWarn: true },
    tenancy: "scoped",
    spansTenants: true,
    object: ({ params, query }) => `${params.ref}${query.force ? " --force" : ""}`,
    async handle({ query: { force }, ...call }) {
      const { node, params } = call
      refuseOnLimitedNode(call, "remove tenant")
      const { name } = tenantNamed(call, params.ref!)
      const serving = membersServing(node.clusterState.nodes, name)
      const { revision } = await node.cluster.removeTenant({ name, ...(force && { force }), author: call.author() })
      const change = { what: `tenant ${name}`, revision, networkIds: null, tenant: name }
      const problems = await settle(call, { ...change, ifUnconfirmed: UNCONFIRMED_HINT })
      return [...problems, ...(await awaitWorkloadsEnd(call, change, serving)), ...withoutTenant(serving)]
    },
  }),
  route({
    method: "GET",
    path: "/api/v1/tenants/:ref/removal",
    operationId: "previewTenantRemoval",
    summary: "What removing the tenant would remove with it, or the error that would refuse it; changes nothing",
    requirement: remove.requirement,
    spansTenants: true,
    query: z.strictObject({ force: flagSchema }),
    answer: { status: 200, schema: removalSchema },
    async handle({ query: { force }, ...call }) {
      refuseOnLimitedNode(call, "remove tenant")
      refuseDefault(call.params.ref!, "cannot be removed")
      await call.node.catchUp()
      return tenantRemoval(call.node, await tenantView(call, call.params.ref!), force)
    },
  }),
]

type Call = Pick<RouteCall, "node" | "caller" | "tenant" | "requests">
type Tenant = Omit<TenantRecord, "created"> & Pick<TenantView, "created">

/**
 * Refuses the request if this node is limited to tenants. The leader would refuse it too, but before that this node
 * would report a tenant that it does not serve as not found. Errors: node_limited.
 */
function refuseOnLimitedNode({ node }: Pick<Call, "node">, what: string): void {
  const self = node.clusterState.nodes.get(node.id)
  if (self?.tenants) throw limitedNode(self.name, what)
}

/**
 * Waits until the nodes have ended the workloads of a removed tenant. Returns a warning for the limited nodes that are
 * down; `settle` leaves them out, because they no longer serve the tenant. Errors: records_not_erased (unavailable).
 */
async function awaitWorkloadsEnd(
  { node, requests }: Call,
  { what, revision }: { what: string; revision: number },
  serving: NodeRecord[],
): Promise<Problem[]> {
  const { clusterState } = node
  const ids = serving.map(({ id }) => id)
  const asked = []
  while (ids.length > 0)
    asked.push(
      requests.call(ids.splice(0, REQUEST_NODES_MAX), "endTenant", { revision }, { timeoutMs: WORKLOADS_END_WAIT_MS }),
    )
  const failures = (await Promise.all(asked))
    .flatMap((results) => [...results])
    .flatMap(([id, result]) =>
      "failure" in result && clusterState.alive.has(id)
        ? `${clusterState.nameOf("nodes", id)} (${result.failure})`
        : [],
    )
  const down = serving.filter(({ id, tenants }) => tenants && !clusterState.alive.has(id)).map(({ name }) => name)
  const downNodesMessage = `${what}: nodes that are down still have its workloads and records: ${down.join(", ")}`
  if (failures.length > 0) {
    const message = `${what}: nodes have not confirmed that its workloads are stopped: ${failures.join(", ")}`
    throw new OvlError("records_not_erased", down.length > 0 ? `${message}; ${downNodesMessage}` : message, {
      hint: UNCONFIRMED_HINT,
    })
  }
  const hint = "each erases them when its daemon reaches a server; if it never will, wipe its disk"
  return down.length > 0 ? [newProblem("records_not_erased", { message: downNodesMessage, hint })] : []
}

/** Warns of limited nodes whose only tenant was removed. `serving` holds the node records from before the removal. */
function withoutTenant(serving: NodeRecord[]): Problem[] {
  const names = serving.filter(({ tenants }) => tenants?.length === 1).map(({ name }) => name)
  if (names.length === 0) return []
  const message = `limited nodes are still in the cluster, without any tenant: ${names.join(", ")}`
  const hint = `they have no endpoints left; to remove them: \`ovl node rm ${names.join(" ")}\``
  return [newProblem("node_without_tenant", { message, hint })]
}

function tenantsOf({ node, tenant }: Call): Tenant[] {
  const { clusterState } = node
  const byDefault = { id: DEFAULT_TENANT, name: DEFAULT_TENANT, maxNetworks: null, maxEndpoints: null, created: null }
  const isAsked = tenant === ALL_TENANTS || tenant === DEFAULT_TENANT
  const hasDefault = isAsked && mayServe(clusterState.nodes.get(node.id) ?? {}, DEFAULT_TENANT)
  return [...clusterState.records("tenants").values(), ...(hasDefault ? [byDefault] : [])].sort((a, b) =>
    a.id < b.id ? -1 : 1,
  )
}

/** Returns the tenant of that name, among the tenants that the request may see. Errors: tenant_not_found. */
function tenantNamed(call: Call, reference: string): Tenant {
  const tenants = tenantsOf(call)
  const tenant = tenants.find(({ id }) => id === foldName(reference))
  if (tenant) return tenant
  const names = tenants.map(({ name }) => name)
  throw tenantNotFound(call.node, call.caller, reference, names)
}

async function tenantView(call: Call, reference: string): Promise<TenantView> {
  const [view] = await tenantViews(call, [tenantNamed(call, reference)])
  return view!
}

async function tenantViews({ node }: Call, tenants: Tenant[]): Promise<TenantView[]> {
  const names = tenants.map(({ name }) => name).filter((name) => name !== DEFAULT_TENANT)
  const [clusterState, stored] = await Promise.all([node.completeClusterState(null), storedUsage(node, names)])
  const counts = countsByTenant(clusterState)
  return tenants.map((tenant) => ({
    ...withAllQuotas(tenant),
    ...(counts.get(tenant.name) ?? NO_RECORDS),
    ...stored.get(tenant.name),
  }))
}

function withAllQuotas(tenant: Tenant) {
  return { ...tenant, maxServices: tenant.maxServices ?? null, maxKvBytes: tenant.maxKvBytes ?? null }
}

/** Returns each tenant's usage of keys and sessions. The map is empty if no server answers. */
async function storedUsage({ cluster }: Call["node"], names: string[]): Promise<Map<string, StoredUsage>> {
  const answer = names.length > 0 ? await cluster.tenantUsage({ names }).catch(nullIfUnavailable) : []
  return new Map(answer?.map(({ name, ...usage }) => [name, usage]))
}

function countsByTenant(clusterState: ClusterState): Map<string, typeof NO_RECORDS> {
  const counts = new Map<string, typeof NO_RECORDS>()
  for (const { id, tenant } of clusterState.networks.values()) {
    const own = counts.getOrInsert(tenant, { ...NO_RECORDS })
    own.networks++
    own.endpoints += clusterState.endpointCount(id)
    for (const plural of PART_PLURALS) own[plural] += [...clusterState.partsOf(plural, id)].length
  }
  return counts
}
