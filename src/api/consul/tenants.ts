/** The tenants of a request for Consul's paths. Keys have their owners in `kv/owners.ts`. */
import { TENANTS_CHANGED_KEY } from "../../model/keys.ts"
import { ALL_TENANTS, DEFAULT_TENANT, tenantOf } from "../../model/tenant.ts"
import type { Session, StoreReads } from "../../store/store.ts"
import { reaches } from "../access.ts"
import { chooseTenant } from "../tenant-scope.ts"
import type { ConsulCall, LocalCall } from "./endpoint.ts"

/** Stays true after the last tenant is removed, so that indexes which depend on it never fall. */
export function hasHadTenants(store: StoreReads): boolean {
  return store.get(TENANTS_CHANGED_KEY) !== undefined
}

/**
 * The one tenant that a request is about: that of `?tenant`, else `default` if the caller reaches it, else its first.
 * Empty for a caller without any. Errors: tenant_not_found.
 */
export function tenantOfCall({ node, caller, query }: LocalCall): string {
  // Without tenants it is ignored, like every parameter that Consul does not know.
  const requested = node.catalog.records("tenants").size > 0 && query.get("tenant")
  if (requested && requested !== ALL_TENANTS) return chooseTenant(node, caller, requested, DEFAULT_TENANT)
  return reaches(caller, DEFAULT_TENANT) ? DEFAULT_TENANT : (caller.tenants?.[0] ?? "")
}

/** Undefined also for a session of another tenant, or of all. */
export function sessionOf({ store, caller }: ConsulCall, id: string): Session | undefined {
  const session = store.session(id)
  return session && reaches(caller, tenantOf(session)) ? session : undefined
}
