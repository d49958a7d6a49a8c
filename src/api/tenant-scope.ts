/** The tenant that a request is about. Its handler gets a catalog in which no other tenant has anything. */
import type { LocalNode } from "../agent/node-api.ts"
import { OvlError } from "../base/errors.ts"
import { notFound } from "../model/lookup.ts"
import { foldName } from "../model/names.ts"
import { ALL_TENANTS, DEFAULT_TENANT } from "../model/tenant.ts"
import type { Caller } from "./access.ts"

/**
 * The tenant's name as its record has it, or ALL_TENANTS. Without `requested`: the only tenant of the caller or of this
 * node, else `fallback`. Errors: tenant_not_found, also for a tenant that is not the caller's.
 */
export function chooseTenant(
  { catalog, id }: Pick<LocalNode, "catalog" | "id">,
  { tenants }: Pick<Caller, "tenants">,
  requested: string | undefined,
  fallback: string,
): string {
  const served = catalog.nodes.get(id)?.tenants
  const unnamed = served?.length === 1 && fallback !== ALL_TENANTS ? served[0]! : fallback
  const wanted = requested ?? tenants?.[0] ?? unnamed
  if (wanted === ALL_TENANTS) return tenants?.[0] ?? ALL_TENANTS
  const folded = foldName(wanted)
  const name = folded === DEFAULT_TENANT ? DEFAULT_TENANT : catalog.records("tenants").get(folded)?.name
  if (name !== undefined && (tenants?.includes(name) ?? true)) return name
  throw tenantNotFound({ catalog, id }, { tenants }, wanted, tenants ?? catalog.namesOf("tenants"))
}

/** Whether a request that names this tenant is about everything. `default` is, while no other tenant exists. */
export function isWholeCluster({ catalog }: Pick<LocalNode, "catalog">, tenant: string | undefined): boolean {
  if (tenant === undefined || tenant === ALL_TENANTS) return true
  return foldName(tenant) === DEFAULT_TENANT && catalog.records("tenants").size === 0
}

/** For a request that cannot keep to one tenant. Errors: query_invalid (usage). */
export function requireWholeCluster(node: Pick<LocalNode, "catalog">, tenant: string | undefined, what: string): void {
  if (isWholeCluster(node, tenant)) return
  const why = `${what} acts on all tenants, and cannot keep to ${JSON.stringify(tenant)}`
  throw new OvlError("query_invalid", `query refused: tenant: ${why}`, {
    hint: "leave ?tenant= and the header X-Ovl-Tenant out",
  })
}

/** A limited node knows only its own tenants, and says so. */
export function tenantNotFound(
  { catalog, id }: Pick<LocalNode, "catalog" | "id">,
  { tenants }: Pick<Caller, "tenants">,
  reference: string,
  known: Iterable<string>,
): OvlError {
  const served = catalog.nodes.get(id)?.tenants
  const error = notFound("tenant", reference, known)
  if (!served?.length || tenants) return error
  const hint = `this node is limited to ${served.join(", ")}; for other tenants, use another node`
  return new OvlError(error.code, error.message, { hint })
}

/** The node as the tenant sees it. */
export function memberOf(node: LocalNode, tenant: string): LocalNode {
  const completeCatalog: LocalNode["completeCatalog"] = async (ids) => (await node.completeCatalog(ids)).of(tenant)
  // The catalog is not kept: before the first tenant is created, that of `default` is the whole one.
  const own = { catalog: { get: () => node.catalog.of(tenant) }, completeCatalog: { value: completeCatalog } }
  return Object.create(node, own) as LocalNode
}
