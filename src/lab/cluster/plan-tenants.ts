/** Plans the changes of a lab's tenants, and finds the tenant of the other steps. Pure. */
import type { LabState } from "../saved-state.ts"
import { tenantIn } from "../tenants.ts"
import type { LabTenant, Topology } from "../topology.ts"
import type { ClusterStep } from "./steps.ts"

export function planTenants(
  before: LabState | null,
  { tenants = [] }: Topology,
  live: readonly LabTenant[] = [],
): Record<"changes" | "removals", ClusterStep[]> {
  const changes = tenants.flatMap((spec): ClusterStep[] => {
    const found = live.find(({ name }) => name === spec.name)
    if (!found) return [{ do: "tenant-create", quotas: spec }]
    const isSame = found.maxNetworks === spec.maxNetworks && found.maxEndpoints === spec.maxEndpoints
    return isSame ? [] : [{ do: "tenant-update", quotas: spec }]
  })
  const isDropped = ({ name }: LabTenant) =>
    before?.tenants.some((each) => each.name === name) && !tenants.some((each) => each.name === name)
  return { changes, removals: live.filter(isDropped).map(({ name }) => ({ do: "tenant-remove", name })) }
}

/** Finds a network or workload whose name would move to another tenant, because the file adds or drops a tenant. */
export function nameChangingTenant(before: LabState, wanted: Topology): string | undefined {
  const all = [...before.tenants, ...(wanted.tenants ?? [])]
  const changesIn = ({ networks, workloads, tenants }: LabState | Topology) =>
    [...networks, ...workloads].find(({ name }) => tenantIn(name, tenants) !== tenantIn(name, all))?.name
  return changesIn(before) ?? changesIn(wanted)
}

/** Adds the tenant to a step for a network or workload. A step for a rule, route or service already has its tenant. */
export function withTenantOf(step: ClusterStep, tenants: readonly { name: string }[]): ClusterStep {
  const object = "spec" in step ? step.spec : "workload" in step ? step.workload : step
  const name = "name" in object ? object.name : ""
  const tenant = tenantIn(name, tenants)
  return tenant === undefined ? step : { ...step, tenant }
}
