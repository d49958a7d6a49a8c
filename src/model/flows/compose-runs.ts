/**
 * The clients of egress flows. A container of `docker compose run` has a random name and no alias, so a rule can select
 * the next such container only by the label of its Compose service.
 */
import type { ClusterState } from "../cluster-state.ts"
import type { NetworkRecord } from "../networks/network.ts"
import { labelSelectorText } from "../services/selector.ts"
import { type FlowEnd, splitFlowEnd, type Traits } from "./flow.ts"
import { FlowEnds, type Group, RANKS } from "./flow-ends.ts"

const PROJECT_LABEL = "com.docker.compose.project"
const SERVICE_LABEL = "com.docker.compose.service"
/** Compose names such a container `PROJECT-SERVICE-run-ID`. Its endpoint stores the label only once a rule names it. */
const RUN_NAME = /^(.+)-run-[0-9a-f]{12}$/

export class EndsWithComposeRuns extends FlowEnds {
  readonly #project: string | undefined

  constructor(
    clusterState: ClusterState,
    network: NetworkRecord,
    removed: readonly Traits[],
    stopped: Iterable<string>,
  ) {
    super(clusterState, network.id, removed, stopped)
    this.#project = network.labels[PROJECT_LABEL]
  }

  override traitsOf(end: FlowEnd): Traits {
    const traits = super.traitsOf(end)
    const service = this.#serviceOf(end)
    return service ? { ...traits, labels: { ...traits.labels, [SERVICE_LABEL]: service } } : traits
  }

  override groupsOf(end: FlowEnd): Group[] {
    const service = this.#serviceOf(end)
    if (!service) return super.groupsOf(end)
    return [{ selectors: [labelSelectorText(SERVICE_LABEL, service)], rank: RANKS.label, ends: new Set([end]) }]
  }

  override isRemoved(end: FlowEnd): boolean {
    return !this.#serviceOf(end) && super.isRemoved(end)
  }

  #serviceOf(end: FlowEnd): string | null {
    const [kind, name] = splitFlowEnd(end)
    if (kind !== "workload" || !this.#project || !name.startsWith(`${this.#project}-`)) return null
    return RUN_NAME.exec(name.slice(this.#project.length + 1))?.[1] ?? null
  }
}
