/** A tenant owns networks with all that is on them, and the keys below `tenants/<name>/`. `default` has no record. */
import * as z from "zod"
import type { FeatureUse } from "./features.ts"
import { DEFAULT_TENANT, TENANT_PATTERN, TENANT_RULE } from "./name-rule.ts"
import type { Problem } from "./node.ts"

export { ALL_TENANTS, DEFAULT_TENANT, qualifiedName, tenantField, tenantOf } from "./name-rule.ts"

export const TENANTS_MAX = 1_000

export const tenantNameSchema = z.string().regex(TENANT_PATTERN, TENANT_RULE)

/** Null: no limit. */
const quotaSchema = z.int().min(0).nullable()

/** The body of `POST /api/v1/tenants/{ref}/update`. What is left out keeps its value. */
export const quotasSchema = z
  .strictObject({
    maxNetworks: quotaSchema,
    maxEndpoints: quotaSchema,
    maxServices: quotaSchema,
    /** Of the names and values of its keys. */
    maxKvBytes: quotaSchema,
  })
  .partial()
export type Quotas = z.infer<typeof quotasSchema>

/** What a node must know of these quotas. A request needs it even to remove one. */
export function featureOfQuotas({ maxServices, maxKvBytes }: Quotas): FeatureUse | undefined {
  if (maxServices === undefined && maxKvBytes === undefined) return undefined
  return { feature: "tenant_limits", what: `a quota of ${maxServices === undefined ? "key bytes" : "services"}` }
}

export const tenantSpecSchema = quotasSchema.extend({ name: tenantNameSchema })
export type TenantSpec = z.infer<typeof tenantSpecSchema>

export const tenantRecordSchema = z.object({
  /** The name in lower case. Other records refer to the tenant by `name`. */
  id: z.string(),
  name: z.string(),
  maxNetworks: quotaSchema,
  maxEndpoints: quotaSchema,
  /** This and the next need the feature `tenant_limits`, so they are left out instead of null. */
  maxServices: z.int().min(0).optional(),
  maxKvBytes: z.int().min(0).optional(),
  created: z.string(),
})
export type TenantRecord = z.infer<typeof tenantRecordSchema>

/** What only the servers have of a tenant. */
export const storedUsageSchema = z.object({ keys: z.int(), kvBytes: z.int(), sessions: z.int() })
export type StoredUsage = z.infer<typeof storedUsageSchema>

export const tenantViewSchema = tenantRecordSchema.extend({
  maxServices: quotaSchema,
  maxKvBytes: quotaSchema,
  /** Null for `default`. */
  created: z.string().nullable(),
  networks: z.int(),
  endpoints: z.int(),
  services: z.int(),
  rules: z.int(),
  /** Left out by a daemon older than version 0.4. */
  routes: z.int().optional(),
  /** Left out for `default`, and while no server of version 0.4 or later answers. */
  ...storedUsageSchema.partial().shape,
})
export type TenantView = z.infer<typeof tenantViewSchema>

/** Whether the node may run workloads of the tenant and receive its records. */
export function mayServe(node: { tenants?: readonly string[] | null }, tenant: string): boolean {
  return node.tenants?.includes(tenant) ?? true
}

/** The node as a reader with these tenants sees it: without the names of other tenants. Null: a reader of all. */
export function withTenantsAmong<Node extends { tenants?: string[] }>(
  node: Node,
  known: readonly string[] | null,
): Node {
  return node.tenants && known ? { ...node, tenants: node.tenants.filter((each) => known.includes(each)) } : node
}

/** Marks a problem as one of a tenant's objects. Other tenants do not see it. */
export function problemOfTenant(problem: Problem, tenant: string = DEFAULT_TENANT): Problem {
  return { ...problem, tenant }
}

/** For a text that the command line does not print: `ovl rm web`, or `ovl --tenant acme rm web`. */
export function commandIn(tenant: string | undefined, words: string): string {
  return tenant === undefined || tenant === DEFAULT_TENANT ? `ovl ${words}` : `ovl --tenant ${tenant} ${words}`
}
