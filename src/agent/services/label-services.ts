/**
 * Creates and updates the services that the labels of this node's endpoints define. Only the node of the defining member
 * writes, so nodes agree while old and new members differ. The leader removes a service after its last member.
 */
import { sleep } from "../../base/clock.ts"
import { keepOnly } from "../../base/collections.ts"
import { asOvlError, OvlError } from "../../base/errors.ts"
import { Job, type JobResult } from "../../base/job.ts"
import type { Cluster } from "../../cluster/cluster.ts"
import type { Change, ChangeBatch } from "../../model/cluster-state.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import {
  definingMember,
  hasServiceLabels,
  hasSettings,
  MEMBERSHIP_LABEL,
  oneForEachService,
  requestOfLabels,
} from "../../model/services/from-labels.ts"
import { withDefaults } from "../../model/services/settings.ts"
import { workloadKey, type WorkloadName, workloadOf } from "../../model/workloads/workload-name.ts"
import type { ClusterStateReplica } from "../cluster-state/replica.ts"
import type { AgentContext } from "../components.ts"
import { LabelAccess } from "./label-access.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

/** The delay before a pass. A pass reads all endpoints of this node, so changes within this time share one pass. */
const PASS_DELAY_MS = 20
/** The most services that a pass handles in one turn of the event loop. */
const SERVICES_PER_TURN_MAX = 64
/**
 * The time until a failed pass is repeated. Polling is needed because a port or an address may become free on a network
 * whose endpoints this node does not receive.
 */
const PASS_RETRY_MS = 2_000
/**
 * A service that another node's member defines counts as refused if it is still missing this long after that member was
 * created. This node does not learn of the refusal itself.
 */
const CREATED_ELSEWHERE_WITHIN_MS = 10_000

export interface LabelServicesOptions extends Pick<AgentContext, "nodeId" | "clusterState" | "clock" | "log"> {
  cluster: Pick<Cluster, "createService" | "updateService">
  replica: Pick<ClusterStateReplica, "waitForRevision">
}

export class LabelServices {
  readonly #passes: Job
  readonly #access: LabelAccess
  /** This node's endpoints with labels of a service, at the last pass. */
  #labelled: EndpointRecord[] = []
  #failures: Problem[] = []
  /**
   * The requests refused with node_limited, by the defining member's id. They are not repeated until something changes.
   */
  readonly #forbidden = new Map<string, { attempt: string; error: OvlError }>()
  /** The ids of the defining members whose service was refused in the last pass. */
  #refused = new Set<string>()
  #isSynced = false

  constructor(private readonly deps: LabelServicesOptions) {
    this.#access = new LabelAccess(deps)
    this.#passes = new Job(() => this.#pass(), { retry: { clock: deps.clock, ms: PASS_RETRY_MS } })
  }

  clusterStateSynced(): void {
    this.#isSynced = true
    this.#schedule()
  }

  applyBatch({ snapshot, changes }: ChangeBatch): void {
    const isNew = ({ type, value }: Change) =>
      type === "endpoint" && value?.nodeId === this.deps.nodeId && hasServiceLabels(value.labels)
    const mayMatter = ({ type }: Change) => this.#labelled.length > 0 && type !== "member"
    if (snapshot || changes.some((each) => mayMatter(each) || isNew(each))) this.#schedule()
  }

  /** Returns true if the service that the endpoint's labels name is missing, and has not been refused. */
  isAwaited({ networkId, labels }: EndpointRecord): boolean {
    const { clusterState, nodeId, clock } = this.deps
    const name = labels?.[MEMBERSHIP_LABEL]
    if (name === undefined || clusterState.serviceNamed(networkId, name)) return false
    const member = definingMember(clusterState, networkId, name)
    // A node that has just returned has no defining member until the cluster counts the node as alive.
    if (!member) return true
    if (member.nodeId === nodeId) return !this.#refused.has(member.id)
    return Math.abs(clock.now() - Date.parse(member.created)) < CREATED_ELSEWHERE_WITHIN_MS
  }

  problems(): Problem[] {
    const workloads = Map.groupBy(this.#labelled, (each) => workloadKey(workloadOf(each)))
    const misplaced = [...workloads.values()].filter((own) => own.every(({ labels }) => !(MEMBERSHIP_LABEL in labels!)))
    const hint = "name one of its networks of ovl, or leave the label out"
    const why = "ovl.service.network names none of its networks"
    return [
      ...this.#failures,
      ...misplaced.map(([first]) => notApplied(workloadOf(first!), why, hint)),
      ...this.#access.problems([...workloads.values()]),
    ]
  }

  close(): void {
    this.#passes.close()
  }

  #schedule(): void {
    if (this.#isSynced) this.#passes.request(PASS_DELAY_MS)
  }

  async #pass(): Promise<JobResult> {
    const { clusterState, nodeId } = this.deps
    this.#labelled = clusterState.endpointsOfNode(nodeId).filter(({ labels }) => hasServiceLabels(labels))
    keepOnly(this.#forbidden, clusterState.endpoints)
    const failures: Problem[] = []
    const refused = new Set<string>()
    let result: JobResult = "done"
    for (const [at, { networkId, labels }] of oneForEachService(this.#labelled).entries()) {
      if ((at + 1) % SERVICES_PER_TURN_MAX === 0) await sleep(this.deps.clock, 0)
      const name = labels![MEMBERSHIP_LABEL]
      const member = name === undefined ? undefined : definingMember(clusterState, networkId, name)
      if (member?.nodeId !== nodeId || this.#passes.isClosed) continue
      const error = await this.#apply(name!, member).catch(asOvlError)
      if (error) failures.push(notApplied(member, error.message, error.hint))
      if (error && error.kind !== "unavailable") refused.add(member.id)
      if (error && error.kind !== "usage" && error.code !== "node_limited") result = "again"
    }
    this.#failures = failures
    this.#refused = refused
    return result
  }

  async #apply(name: string, member: EndpointRecord): Promise<undefined> {
    const { clusterState, nodeId, cluster, replica } = this.deps
    const { networkId } = member
    const service = clusterState.serviceNamed(networkId, name)
    if (service && !service.fromLabels)
      throw madeByUser(`${service.name}.${clusterState.nameOf("networks", networkId)}`)
    const request = requestOfLabels(clusterState, member)
    if (service && hasSettings(service, request)) return
    const attempt = JSON.stringify([request, service, clusterState.nodes.get(nodeId)?.tenants])
    const refused = this.#forbidden.get(member.id)
    if (refused?.attempt === attempt) throw refused.error
    const change = service
      ? cluster.updateService({ ...withDefaults(request, service), id: service.id })
      : cluster.createService({ ...request, name, networkId, fromLabels: true })
    const { service: changed, revision } = await change.catch((thrown) => {
      const error = asOvlError(thrown)
      if (error.code === "node_limited") this.#forbidden.set(member.id, { attempt, error })
      throw error
    })
    if (service) this.#access.changed(service, changed, member)
    await replica.waitForRevision(revision)
  }
}

function notApplied({ name, tenant }: WorkloadName, why: string, hint = "ovl keeps trying"): Problem {
  const message = `the labels ovl.service.* of ${name} are not applied: ${why}`
  return newProblem("service_labels_ignored", { message, hint, tenant })
}

function madeByUser(service: string): OvlError {
  return new OvlError("service_name_taken", `service ${service} was made by \`ovl service create\``, {
    hint: `remove it with \`ovl service rm ${service}\`, or choose another name with the label ovl.service.name`,
  })
}
