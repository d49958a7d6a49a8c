/** A tenant owns networks with all that is on them, and the keys below `tenants/<name>/`. `default` has no record. */
import * as z from "zod"
import { DEFAULT_TENANT, TENANT_PATTERN, TENANT_RULE } from "../name-rule.ts"
import { memberNodes } from "../nodes/members.ts"
import type { NodeRecord } from "../nodes/node.ts"
import type { Problem } from "../problem.ts"

export { ALL_TENANTS, DEFAULT_TENANT, qualifiedName, tenantField, tenantOf } from "../name-rule.ts"

export const TENANTS_MAX = 1_000

export const tenantNameSchema = z.string().regex(TENANT_PATTERN, TENANT_RULE)

/** A quota. Null means no limit. */
const quotaSchema = z.int().min(0).nullable()

/** The body of `POST /api/v1/tenants/{ref}/update`. What is left out keeps its value. */
export const quotasSchema = z
  .strictObject({
    maxNetworks: quotaSchema,
    maxEndpoints: quotaSchema,
    maxServices: quotaSchema,
    /** The most bytes of the names and values of the tenant's keys. */
    maxKvBytes: quotaSchema,
  })
  .partial()
export type Quotas = z.infer<typeof quotasSchema>

export const tenantSpecSchema = quotasSchema.extend({ name: tenantNameSchema })
export type TenantSpec = z.infer<typeof tenantSpecSchema>

export const tenantRecordSchema = z.object({
  /** The name in lower case. Other records refer to the tenant by `name`. */
  id: z.string(),
  name: z.string(),
  maxNetworks: quotaSchema,
  maxEndpoints: quotaSchema,
  /** `maxServices` and `maxKvBytes` are absent instead of null if there is no such quota. */
  maxServices: z.int().min(0).optional(),
  maxKvBytes: z.int().min(0).optional(),
  created: z.string(),
})
export type TenantRecord = z.infer<typeof tenantRecordSchema>

/** A tenant's usage of keys and sessions, which only the servers know. */
export const storedUsageSchema = z.object({ keys: z.int(), kvBytes: z.int(), sessions: z.int() })
export type StoredUsage = z.infer<typeof storedUsageSchema>

export const tenantViewSchema = tenantRecordSchema.extend({
  maxServices: quotaSchema,
  maxKvBytes: quotaSchema,
  /** The creation time. Null for the tenant `default`. */
  created: z.string().nullable(),
  networks: z.int(),
  endpoints: z.int(),
  services: z.int(),
  rules: z.int(),
  /** The number of the tenant's routes. */
  routes: z.int().optional(),
  /** The number of the tenant's DNS records and zones. */
  names: z.int().optional(),
  /** The usage of keys and sessions is absent for the tenant `default`, and while no server answers. */
  ...storedUsageSchema.partial().shape,
})
export type TenantView = z.infer<typeof tenantViewSchema>

/** Whether the node may run workloads of the tenant and receive its records. */
export function mayServe(node: { tenants?: readonly string[] | null }, tenant: string): boolean {
  return node.tenants?.includes(tenant) ?? true
}

/**
 * Returns the node as a reader with the tenants `known` sees it, without the names of other tenants. If `known` is
 * null, the reader sees all tenants.
 */
export function withTenantsAmong<Node extends { tenants?: string[] }>(
  node: Node,
  known: readonly string[] | null,
): Node {
  return node.tenants && known ? { ...node, tenants: node.tenants.filter((each) => known.includes(each)) } : node
}

/** Marks a problem as belonging to a tenant, so that other tenants do not see it. */
export function problemOfTenant(problem: Problem, tenant: string = DEFAULT_TENANT): Problem {
  return { ...problem, tenant }
}

/**
 * Formats a suggested command for a tenant: `ovl rm web`, or `ovl --tenant acme rm web`. Use it for a text to which the
 * command line does not add `--tenant` itself.
 */
export function commandIn(tenant: string | undefined, words: string): string {
  return tenant === undefined || tenant === DEFAULT_TENANT ? `ovl ${words}` : `ovl --tenant ${tenant} ${words}`
}

/** The members that may have endpoints of a tenant. */
export function membersServing(nodes: ReadonlyMap<string, NodeRecord>, tenant: string): NodeRecord[] {
  return memberNodes(nodes).filter((node) => mayServe(node, tenant))
}
