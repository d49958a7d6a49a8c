/**
 * Creates and updates the services that the labels of this node's endpoints define. Only the node of the defining member
 * writes, so nodes agree while old and new members differ. The leader removes a service after its last member.
 */
import { sleep } from "../../base/clock.ts"
import { asOvlError, OvlError } from "../../base/errors.ts"
import { Job, type JobResult } from "../../base/job.ts"
import type { Cluster } from "../../cluster/cluster.ts"
import type { Change, ChangeBatch } from "../../model/catalog.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import { requireFeature } from "../../model/features.ts"
import type { Problem } from "../../model/node.ts"
import {
  definingMember,
  hasServiceLabels,
  hasSettings,
  MEMBERSHIP_LABEL,
  requestOfLabels,
} from "../../model/services/from-labels.ts"
import { featureOfOptions, withDefaults } from "../../model/services/settings.ts"
import { problemOfTenant } from "../../model/tenant.ts"
import { workloadKey, type WorkloadName, workloadOf } from "../../model/workload-name.ts"
import type { CatalogReplica } from "../catalog/catalog-replica.ts"
import type { AgentContext } from "../components.ts"

/** A pass reads all endpoints of this node, so the changes of this time share one. */
const PASS_DELAY_MS = 20
/** Of a pass, in one turn of the event loop. */
const SERVICES_PER_TURN_MAX = 64
/** A port or an address may become free on a network whose endpoints this node does not receive. */
const PASS_RETRY_MS = 2_000

export interface LabelServicesOptions extends Pick<AgentContext, "nodeId" | "catalog" | "clock"> {
  cluster: Pick<Cluster, "createService" | "updateService">
  replica: Pick<CatalogReplica, "waitForRevision">
}

export class LabelServices {
  readonly #o: LabelServicesOptions
  readonly #passes: Job
  /** This node's endpoints with labels of a service, at the last pass. */
  #labelled: EndpointRecord[] = []
  #failures: Problem[] = []
  /** By the defining member's id. A request that this node may not make is not sent again while nothing has changed. */
  readonly #forbidden = new Map<string, { attempt: string; error: OvlError }>()
  #isSynced = false

  constructor(options: LabelServicesOptions) {
    this.#o = options
    this.#passes = new Job(options.clock, PASS_RETRY_MS, () => this.#pass())
  }

  catalogSynced(): void {
    this.#isSynced = true
    this.#schedule()
  }

  applyBatch({ snapshot, changes }: ChangeBatch): void {
    const isNew = ({ type, value }: Change) =>
      type === "endpoint" && value?.nodeId === this.#o.nodeId && hasServiceLabels(value.labels)
    const mayMatter = ({ type }: Change) => this.#labelled.length > 0 && type !== "member"
    if (snapshot || changes.some((each) => mayMatter(each) || isNew(each))) this.#schedule()
  }

  problems(): Problem[] {
    const workloads = Map.groupBy(this.#labelled, (each) => workloadKey(workloadOf(each)))
    const misplaced = [...workloads.values()].filter((own) => own.every(({ labels }) => !(MEMBERSHIP_LABEL in labels!)))
    const hint = "name one of its networks of ovl, or leave the label out"
    const why = "ovl.service.network names none of its networks"
    return [...this.#failures, ...misplaced.map(([first]) => notApplied(workloadOf(first!), why, hint))]
  }

  close(): void {
    this.#passes.close()
  }

  #schedule(): void {
    if (this.#isSynced) this.#passes.request(PASS_DELAY_MS)
  }

  async #pass(): Promise<JobResult> {
    const { catalog, nodeId } = this.#o
    this.#labelled = catalog.endpointsOfNode(nodeId).filter(({ labels }) => hasServiceLabels(labels))
    const services = new Map(
      this.#labelled.map((each) => [`${each.networkId} ${each.labels![MEMBERSHIP_LABEL]}`, each]),
    )
    for (const id of this.#forbidden.keys()) if (!catalog.endpoints.has(id)) this.#forbidden.delete(id)
    const failures: Problem[] = []
    let result: JobResult = "done"
    for (const [at, { networkId, labels }] of [...services.values()].entries()) {
      if ((at + 1) % SERVICES_PER_TURN_MAX === 0) await sleep(this.#o.clock, 0)
      const name = labels![MEMBERSHIP_LABEL]
      const member = name === undefined ? undefined : definingMember(catalog, networkId, name)
      if (member?.nodeId !== nodeId || this.#passes.isClosed) continue
      const error = await this.#apply(name!, member).catch(asOvlError)
      if (error) failures.push(notApplied(member, error.message, error.hint))
      if (error && error.kind !== "usage" && error.code !== "node_limited") result = "again"
    }
    this.#failures = failures
    return result
  }

  async #apply(name: string, member: EndpointRecord): Promise<undefined> {
    const { catalog, nodeId, cluster, replica } = this.#o
    const { networkId } = member
    const service = catalog.serviceNamed(networkId, name)
    if (service && !service.fromLabels) throw madeByUser(`${service.name}.${catalog.nameOf("networks", networkId)}`)
    const request = requestOfLabels(catalog, member)
    if (service && hasSettings(service, request)) return
    requireFeature(catalog, "services", `service ${name}`)
    const use = featureOfOptions(request)
    if (use) requireFeature(catalog, use.feature, use.what)
    const attempt = JSON.stringify([request, service, catalog.nodes.get(nodeId)?.tenants])
    const refused = this.#forbidden.get(member.id)
    if (refused?.attempt === attempt) throw refused.error
    const change = service
      ? cluster.updateService({ ...(featureOfOptions(service) ? withDefaults(request) : request), id: service.id })
      : cluster.createService({ ...request, name, networkId, fromLabels: true })
    const { revision } = await change.catch((thrown) => {
      const error = asOvlError(thrown)
      if (error.code === "node_limited") this.#forbidden.set(member.id, { attempt, error })
      throw error
    })
    await replica.waitForRevision(revision)
  }
}

function notApplied({ name, tenant }: WorkloadName, why: string, hint = "ovl keeps trying"): Problem {
  const message = `the labels ovl.service.* of ${name} are not applied: ${why}`
  return problemOfTenant({ code: "service_labels_ignored", message, hint, level: "warning" }, tenant)
}

function madeByUser(service: string): OvlError {
  return new OvlError("service_name_taken", `service ${service} was made by \`ovl service create\``, {
    hint: `remove it with \`ovl service rm ${service}\`, or choose another name with the label ovl.service.name`,
  })
}
