/**
 * Names in `status` the endpoints that worked on this node, and that the cluster has refused when they were reported.
 */
import type { Clock } from "../../base/clock.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { isWireguardClient, kindOf } from "../../model/endpoints/endpoint-kind.ts"
import { foldName } from "../../model/names.ts"
import { problemOfTenant, tenantOf } from "../../model/tenants/tenant.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

export const REFUSAL_SHOWN_MS = 86_400_000
/** At most this many refusals are kept for `status`; the oldest are dropped. The log has all refusals. */
const REFUSALS_MAX = 64

interface Refusal {
  endpoint: EndpointRecord
  network: string
  why: string
  /** The time of the refusal, on the monotonic clock. */
  at: number
}

export class RefusedEndpoints {
  #refusals: Refusal[] = []

  constructor(
    private readonly clusterState: () => ClusterState,
    private readonly clock: Clock,
  ) {}

  /** Records refused endpoints. Call while the cluster state still has their networks. */
  add(endpoints: readonly EndpointRecord[], why: string): void {
    const added = endpoints.map((endpoint) => {
      const network = this.clusterState().networks.get(endpoint.networkId)?.name ?? endpoint.networkId
      return { endpoint, network, why, at: this.clock.monotonic() }
    })
    this.#refusals = [...this.#refusals, ...added].slice(-REFUSALS_MAX)
  }

  problems(): Problem[] {
    const now = this.clock.monotonic()
    this.#refusals = this.#refusals.filter((each) => now - each.at < REFUSAL_SHOWN_MS && !this.#isConnected(each))
    return this.#refusals.map(problemOf)
  }

  #isConnected({ endpoint, network }: Refusal): boolean {
    const clusterState = this.clusterState()
    return clusterState
      .endpointsOfWorkloadOn(endpoint.nodeId, endpoint.workload, endpoint.tenant)
      .some(({ networkId }) => foldName(clusterState.networks.get(networkId)?.name ?? "") === foldName(network))
  }
}

function problemOf({ endpoint, network, why }: Refusal): Problem {
  const { workload, ip, tenant } = endpoint
  const connect = `ovl network connect ${network} ${workload}${tenant === undefined ? "" : ` --tenant ${tenant}`}`
  const remedy =
    kindOf(endpoint) === "workload" ? `\`${connect}\` gives it a free address` : "connect or start it again"
  const problem: Problem = newProblem("endpoint_refused", {
    message: `${workload} has lost its endpoint${ip === null ? "" : ` ${ip}`} on network ${network}, which the cluster refused: ${why}`,
    hint: isWireguardClient(endpoint)
      ? "its file no longer works; attach it again if it should have access"
      : `it still runs; once its name is free and the network exists, ${remedy}`,
  })
  return problemOfTenant(problem, tenantOf(endpoint))
}
