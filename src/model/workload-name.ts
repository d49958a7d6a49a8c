/** A workload's name is unique only within its tenant. Without zod, for the command line. */
import { findByIdPrefix } from "./lookup.ts"
import { DEFAULT_TENANT, foldName, tenantOf } from "./name-rule.ts"

export interface WorkloadName {
  name: string
  /** Left out: `default`. */
  tenant?: string
}

export function workloadOf({ workload, tenant }: { workload: string; tenant?: string }): WorkloadName {
  return { name: workload, tenant }
}

/** Equal for the same workload, whatever characters a user has typed. */
export function workloadKey(workload: WorkloadName): string {
  return `${tenantOf(workload)}/${foldName(workload.name)}`
}

/** Those of that name, which several nodes may have; else the only one whose id begins with it. */
export function workloadsNamed<W extends { id: string; name: string }>(all: readonly W[], reference: string): W[] {
  const folded = foldName(reference)
  const named = all.filter(({ name }) => foldName(name) === folded)
  const byId = findByIdPrefix(all, folded)
  return named.length === 0 && byId ? [byId] : named
}

/** The name of its files, namespace and control groups: `web` or `web@acme`. No name has an `@`. */
export function localName(workload: WorkloadName): string {
  return tenantOf(workload) === DEFAULT_TENANT ? workload.name : `${workload.name}@${workload.tenant}`
}

/** The name of its network namespace is this prefix and its `localName`. */
export const WORKLOAD_NETNS_PREFIX = "ovl-"
