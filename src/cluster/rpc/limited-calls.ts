/**
 * Restricts the calls that require `tenant` when a limited node makes them. A record of another tenant is treated like
 * a missing record: the node gets the same answer or the same error.
 */
import { nullIfNotFound } from "../../base/errors.ts"
import { sortedBy } from "../../base/sort.ts"
import { notFound } from "../../model/lookup.ts"
import { DEFAULT_TENANT } from "../../model/names.ts"
import type { ServiceRecord } from "../../model/services/service.ts"
import { ALL_TENANTS } from "../../model/tenants/tenant.ts"
import { limitedNode } from "../nodes/errors.ts"
import type { TenantScope } from "../nodes/tenant-scope.ts"
import type { Answer, MethodName, Params } from "./methods.ts"
import { isAtLeast, OLDEST_VERSION } from "../../model/versions.ts"

interface LimitedNode {
  name: string
  scope: TenantScope
}

/** Wraps one call of a limited node. `call` runs the call without restrictions, as for any other client. */
export type LimitedCall<N extends MethodName> = (
  params: Params<N>,
  node: LimitedNode,
  call: (params: Params<N>) => Promise<Answer<N>>,
) => Promise<Answer<N>>

export const LIMITED_CALLS: { [N in MethodName]?: LimitedCall<N> } = {
  info: async (params, { name, scope }, call) => {
    const { lost, ...info } = await call(params)
    // A limited node sees only its own loss report, because other nodes' reports name the records of all tenants.
    const own = lost && { lost: { ...lost, reports: lost.reports.filter(({ node }) => node === name) } }
    return { ...info, ...own, endpoints: scope.countEndpoints() }
  },
  updateEndpoints: (updates, { scope }, call) => {
    for (const { id } of updates) requireEndpoint(scope, id)
    return call(updates)
  },
  renameEndpoint: (params, { scope }, call) => {
    requireEndpoint(scope, params.id)
    return call(params)
  },
  addLabelRules: (params, { scope }, call) => {
    requireEndpoint(scope, params.id)
    return call(params)
  },
  freeEndpoints: (params, { scope }, call) => {
    for (const id of params.ids) requireEndpoint(scope, id)
    return call(params)
  },
  removeEndpoints: (ids, { scope }, call) => call(ids.filter((id) => scope.endpoint(id))),
  reportChecks: (reports, { scope }, call) => call(reports.filter(({ endpointId }) => scope.endpoint(endpointId))),
  awaitProgrammed: (params, { scope }, call) =>
    call({ ...params, networkIds: params.networkIds.filter((id) => scope.hasNetwork(id)) }),
  // `next` reveals the id of a reservation, so each page must end with a reservation of the node's own tenants.
  listReservations: async (params, { scope }, call) => {
    for (let { after } = params; ;) {
      const page = await call({ ...params, after })
      const reservations = page.reservations.filter(({ networkId }) => scope.hasNetwork(networkId))
      const last = reservations.at(-1)
      if (last || page.next === null) return { reservations, next: page.next && last!.id }
      after = page.next
    }
  },
  createService: (params, node, call) => {
    if (!node.scope.hasNetwork(params.networkId)) throw notFound("network", params.networkId)
    requireOfWorkloads(node, params)
    return call(params)
  },
  updateService: (params, node, call) => {
    const service = node.scope.service(params.id)
    if (!service) throw notFound("service", params.id)
    requireOfWorkloads(node, service)
    requireOfWorkloads(node, { ...service, ...params })
    return call(params)
  },
  updateNode: (params, { name }, call) => {
    const { version, peerAddress } = params.facts
    // A version that no connected node can have would make nodes of 0.6.0 stop using features, and block their upgrade.
    if (version !== undefined && !isAtLeast(version, OLDEST_VERSION)) throw limitedNode(name, `run version ${version}`)
    if (peerAddress) throw limitedNode(name, "have a server's address")
    return call(params)
  },
  removeNode: (params, { name }, call) => {
    if (!params.leave) throw limitedNode(name, "remove nodes")
    return call(params)
  },
  tenantUsage: ({ names }, { scope }, call) => call({ names: names.filter((name) => scope.tenants.includes(name)) }),
  listHistory: async (params, node, call) => {
    const own = { ...params, isAdministrator: false }
    if (params.tenant !== ALL_TENANTS) return call(requireOwnTenant(node, own))
    const views = await Promise.all(node.scope.tenants.map((tenant) => call({ ...own, tenant }).catch(nullIfNotFound)))
    const entries = views.flatMap((view) => view?.entries ?? [])
    return { begins: null, entries: sortedBy(entries, ({ time }) => time) }
  },
  exportAt: (params, node, call) => call(requireOwnTenant(node, { ...params, isAdministrator: false })),
  checkToken: async (params, { name, scope }, call) => {
    const answer = await call(params)
    if (answer.tenant === undefined || scope.tenants.includes(answer.tenant)) return answer
    throw limitedNode(name, "accept a token of another tenant")
  },
  listEntries: listOwnEntries,
  listStaleEntries: listOwnEntries,
  changeEntries: changeRegistry,
  registerExternal: changeRegistry,
  deregisterExternal: changeRegistry,
}

function requireOwnTenant<P extends { tenant: string }>({ name, scope }: LimitedNode, params: P): P {
  if (scope.tenants.includes(params.tenant)) return params
  throw limitedNode(name, "read the history of another tenant")
}

function requireEndpoint(scope: TenantScope, id: string): void {
  if (!scope.endpoint(id)) throw notFound("endpoint", id)
}

/**
 * Allows a limited node to change only services that its workloads' labels define, and only without published ports,
 * because a published port is open on every node.
 */
function requireOfWorkloads(
  { name }: LimitedNode,
  { fromLabels, publish = [] }: Pick<ServiceRecord, "fromLabels"> & { publish?: readonly unknown[] },
): void {
  if (!fromLabels) throw limitedNode(name, "create or change a service, except by the labels of a workload")
  if (publish.length > 0) throw limitedNode(name, "create or change a service with published ports")
}

// Consul's service registry belongs to the tenant `default`, so a node that does not serve that tenant sees no entries.

async function listOwnEntries(...[params, { scope }, call]: Parameters<LimitedCall<"listEntries">>) {
  const answer = await call(params)
  if (scope.tenants.includes(DEFAULT_TENANT)) return answer
  return { page: { instances: [], checks: [] }, version: "", next: null }
}

function changeRegistry<P, A>(params: P, { name, scope }: LimitedNode, call: (params: P) => Promise<A>): Promise<A> {
  if (!scope.tenants.includes(DEFAULT_TENANT)) throw limitedNode(name, "change the service registry")
  return call(params)
}
