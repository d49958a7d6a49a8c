/** The warning for endpoints that were taken from Docker's containers without Docker. */
import type { ClusterState } from "../../model/cluster-state.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { isOfDockerDriver } from "../../model/endpoints/endpoint-kind.ts"
import { ownNameOf } from "../../model/flows/workload-names.ts"
import { qualifiedName } from "../../model/name-rule.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

export function dockerNotUpdated(clusterState: ClusterState, removed: readonly EndpointRecord[]): Problem[] {
  return removed.filter(isOfDockerDriver).flatMap((endpoint): Problem[] => {
    const record = clusterState.networks.get(endpoint.networkId)
    if (!record) return []
    const network = qualifiedName(record)
    const container = ownNameOf(endpoint)
    const message = `container ${container} is disconnected, but Docker still lists it on network ${network}`
    const hint = `run \`docker network disconnect ${network} ${container}\` too`
    return [newProblem("docker_not_updated", { message, hint })]
  })
}
