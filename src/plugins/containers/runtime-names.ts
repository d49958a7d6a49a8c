/** Container runtimes know no tenants. They name a tenant's network `<network>.<tenant>`. */
import { OvlError } from "../../base/errors.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import { foldName } from "../../model/names.ts"

/** The tenant that the part after the last dot names. */
export function tenantInName(clusterState: ClusterState, name: string): string | undefined {
  const dot = name.lastIndexOf(".")
  return dot > 0 ? clusterState.records("tenants").get(foldName(name.slice(dot + 1)))?.name : undefined
}

/**
 * Splits the name of a network that a runtime creates: `red.acme` is the network `red` of the tenant `acme`, if that
 * tenant exists. Errors: name_invalid.
 */
export function splitNetworkName(clusterState: ClusterState, name: string): { name: string; tenant?: string } {
  const dot = name.lastIndexOf(".")
  const tenant = tenantInName(clusterState, name)
  if (tenant === undefined) return { name }
  if (name.endsWith(`.${tenant}`)) return { name: name.slice(0, dot), tenant }
  throw new OvlError("name_invalid", `network ${name}: the tenant in this name must be spelt ${tenant}`, {
    hint: `name it ${name.slice(0, dot)}.${tenant}`,
  })
}
