/** The labels that an endpoint stores for its workload. */
import type { Labels } from "../labels.ts"
import type { NetworkRecord } from "../networks/network.ts"
import { withClientLabels } from "../rules/from-labels.ts"
import { withMembership } from "../services/from-labels.ts"

/** Adds the labels by which the service and the rules that a workload's labels define select its endpoint. */
export function endpointLabels(labels: Labels, network: NetworkRecord | undefined, defaultService: string): Labels {
  return withClientLabels(withMembership(labels, network, defaultService))
}
