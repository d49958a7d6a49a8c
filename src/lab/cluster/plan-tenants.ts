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
    before?.tenants?.some((each) => each.name === name) && !tenants.some((each) => each.name === name)
  return { changes, removals: live.filter(isDropped).map(({ name }) => ({ do: "tenant-remove", name })) }
}

/** A name of the lab that would pass to another tenant, because the file has gained or lost a tenant. */
export function nameChangingTenant(before: LabState, wanted: Topology): string | undefined {
  const all = [...(before.tenants ?? []), ...(wanted.tenants ?? [])]
  const changesIn = ({ networks, workloads, tenants }: LabState | Topology) =>
    [...networks, ...workloads].find(({ name }) => tenantIn(name, tenants) !== tenantIn(name, all))?.name
  return changesIn(before) ?? changesIn(wanted)
}

/** For a step about a network, a rule, a route, a service or a workload. */
export function withTenantOf(step: ClusterStep, tenants: readonly { name: string }[]): ClusterStep {
  const object = "rule" in step ? step.rule : "spec" in step ? step.spec : "workload" in step ? step.workload : step
  const name = "network" in object ? object.network : "name" in object ? object.name : ""
  const tenant = tenantIn(name, tenants)
  return tenant === undefined ? step : { ...step, tenant }
}
