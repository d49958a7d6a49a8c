/** Finds the faults of a lab that apply to endpoints. */
import { workloadName } from "./absences.ts"
import type { EndpointView } from "../../model/endpoints/endpoint.ts"
import { qualifiedName } from "../../model/name-rule.ts"
import type { ShownFault } from "../lab-facts.ts"

/** Returns the name of the endpoint's workload as the commands of `ovl lab` take it. */
export function nameInLab(endpoint: EndpointView): string {
  return qualifiedName({ name: workloadName(endpoint), tenant: endpoint.tenant })
}

export function networkInLab({ network, tenant }: EndpointView): string {
  return qualifiedName({ name: network, tenant })
}

/**
 * Returns the index of the fault's group that has the endpoint's workload or node. Returns -1 if there is no such
 * group, or the fault applies on another network.
 */
export function groupOf(fault: ShownFault, endpoint: EndpointView): number {
  if (fault.network !== undefined && fault.network !== networkInLab(endpoint)) return -1
  const name = fault.of === "nodes" ? endpoint.node : nameInLab(endpoint)
  return fault.groups.findIndex((group) => group.includes(name))
}

/** The faults that apply to frames between two endpoints of one network. */
export function faultsBetween([a, b]: readonly EndpointView[], faults: readonly ShownFault[]): ShownFault[] {
  if (!a || !b) return []
  return faults.filter((fault) => {
    const one = groupOf(fault, a)
    const other = groupOf(fault, b)
    return one !== other && (fault.isOfCable || (one >= 0 && other >= 0))
  })
}
