/**
 * Has the leader add the rules that the labels of this node's endpoints define, and reports labels that define none.
 * The leader removes a rule after its last client.
 */
import { asOvlError, type OvlError } from "../../base/errors.ts"
import { Job, type JobResult } from "../../base/job.ts"
import type { Cluster } from "../../cluster/cluster.ts"
import { forEachInSlices } from "../../linux/runtime/slices.ts"
import type { Change, ChangeBatch } from "../../model/cluster-state.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { hasRuleLabels, missingRules, rulesOfLabels } from "../../model/rules/from-labels.ts"
import { workloadKey, workloadOf } from "../../model/workloads/workload-name.ts"
import type { ClusterStateReplica } from "../cluster-state/replica.ts"
import type { AgentContext } from "../components.ts"
import { selectEndpoints } from "../../model/services/members.ts"
import { bareIp, parseIp } from "../../model/addresses/ip.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { isDnsSelector, isNameSelector, OUTSIDE_SELECTOR } from "../../model/services/selector.ts"
import { newProblem, type Problem } from "../../model/problem.ts"
import type { LeaderContact } from "../servers/leader-contact.ts"
import { enforcesRules } from "../../model/networks/closed-to.ts"

/** The delay before a pass. It is short, because a new container's first DNS answers wait for its rules. */
const PASS_DELAY_MS = 5
const PASS_RETRY_MS = 2_000

export interface LabelRulesOptions extends Pick<AgentContext, "nodeId" | "clusterState" | "clock"> {
  cluster: Pick<Cluster, "addLabelRules">
  replica: Pick<ClusterStateReplica, "waitForRevision">
  contact: Pick<LeaderContact, "isLost">
}

export class LabelRules {
  readonly #passes: Job
  #failures: Problem[] = []
  /** The endpoints whose missing rules the cluster has refused at the last attempt. */
  readonly #refused = new WeakSet<EndpointRecord>()
  #isSynced = false

  constructor(private readonly deps: LabelRulesOptions) {
    this.#passes = new Job(() => this.#pass(), { retry: { clock: deps.clock, ms: PASS_RETRY_MS } })
  }

  clusterStateSynced(): void {
    this.#isSynced = true
    this.#passes.request(PASS_DELAY_MS)
  }

  applyBatch({ snapshot, changes }: ChangeBatch): void {
    const mayNeedRule = ({ type, value }: Change) => {
      if (type === "endpoint") return value?.nodeId === this.deps.nodeId && hasRuleLabels(value.labels)
      return type === "network" ? value?.labelRules : type === "rule" && value === null
    }
    if (this.#isSynced && (snapshot || changes.some(mayNeedRule))) this.#passes.request(PASS_DELAY_MS)
  }

  /** Returns true if a rule of the endpoint's labels is missing, and has not been refused. */
  isAwaited(endpoint: EndpointRecord): boolean {
    return !this.#refused.has(endpoint) && this.#lacksRule(endpoint)
  }

  problems(): Problem[] {
    const workloads = Map.groupBy(this.#labelled(), (each) => workloadKey(workloadOf(each)))
    return [...this.#failures, ...workloads.values().flatMap((endpoints) => this.#problemsOf(endpoints))]
  }

  /** Tries the missing rules of one workload's endpoints again, and returns the warnings for its attach. Never rejects. */
  async attachProblems(endpoints: readonly EndpointRecord[]): Promise<Problem[]> {
    const labelled = endpoints.filter(({ labels }) => hasRuleLabels(labels))
    if (labelled.length === 0) return []
    const waiting = (each: EndpointRecord) =>
      this.#lacksRule(each)
        ? notApplied(each, { message: "no server answers", hint: "ovl adds the rules when one does" })
        : []
    const failures = this.deps.contact.isLost ? labelled.flatMap(waiting) : await this.#addMissing(labelled)
    return [...failures, ...this.#problemsOf(labelled)]
  }

  close(): void {
    this.#passes.close()
  }

  #labelled(): EndpointRecord[] {
    return this.deps.clusterState.endpointsOfNode(this.deps.nodeId).filter(({ labels }) => hasRuleLabels(labels))
  }

  /** Reports a workload's invalid labels, and its networks that ignore labels. */
  #problemsOf(endpoints: readonly EndpointRecord[]): Problem[] {
    const first = endpoints[0]!
    const networks = endpoints.flatMap(({ networkId }) => this.deps.clusterState.networks.get(networkId) ?? [])
    // An open network needs no rule, so it is named only if the labels count on no other network.
    const countsNowhere = networks.every(({ labelRules }) => !labelRules)
    const ignoring = networks.filter(
      (each) => !each.labelRules && (countsNowhere || enforcesRules(each) || each.closedEgress),
    )
    const refusals = ignoring.map(({ name }) => ({
      message: `network ${name} does not allow rules from labels`,
      hint: `add the rules with \`ovl rule add\`, or allow labels: \`ovl network update ${name} --label-rules\``,
    }))
    const reasons = [...rulesOfLabels(first.labels).errors, ...refusals, ...this.#withoutDnsPrefix(endpoints)]
    const allowing = networks.filter(({ labelRules }) => labelRules)
    return [...reasons.map((why) => notApplied(first, why)), ...onOpenNetworks(first, allowing)]
  }

  /** Finds the targets that look like a domain name, and that are the name of nothing on the workload's networks. */
  #withoutDnsPrefix(endpoints: readonly EndpointRecord[]): Pick<OvlError, "message" | "hint">[] {
    const { clusterState } = this.deps
    return rulesOfLabels(endpoints[0]!.labels).rules.flatMap(({ to }) => {
      if (!to.includes(".") || !isNameSelector(to)) return []
      const isKnown = ({ networkId }: EndpointRecord) =>
        clusterState.serviceNamed(networkId, to) ||
        selectEndpoints(clusterState, networkId, { kind: "name", name: to }).length > 0
      return endpoints.some(isKnown)
        ? []
        : { message: `${to} is no workload`, hint: `for an outside name, write dns:${to}` }
    })
  }

  async #pass(): Promise<JobResult> {
    const due: EndpointRecord[] = []
    await forEachInSlices(this.#labelled(), (endpoint) => this.#lacksRule(endpoint) && due.push(endpoint))
    this.#failures = await this.#addMissing(due)
    return this.#failures.length > 0 ? "again" : "done"
  }

  #lacksRule(endpoint: EndpointRecord): boolean {
    return missingRules(this.deps.clusterState, endpoint).length > 0
  }

  /** Adds the rules that the endpoints lack, and resolves with the failures. */
  async #addMissing(endpoints: readonly EndpointRecord[]): Promise<Problem[]> {
    const { clusterState, cluster, replica } = this.deps
    const failures: Problem[] = []
    for (const endpoint of endpoints) {
      // The call for an earlier replica may have added this endpoint's rules.
      if (this.#passes.isClosed || !this.#lacksRule(endpoint)) continue
      try {
        const { revision } = await cluster.addLabelRules({ id: endpoint.id })
        await replica.waitForRevision(revision)
        this.#refused.delete(endpoint)
      } catch (thrown) {
        const error = asOvlError(thrown)
        if (error.kind !== "unavailable") this.#refused.add(endpoint)
        if (clusterState.endpoints.has(endpoint.id)) failures.push(notApplied(endpoint, error))
      }
    }
    return failures
  }
}

/** Warns of the rules of a workload's labels whose traffic is open on each of the `networks` that accept them. */
function onOpenNetworks({ workload, tenant, labels }: EndpointRecord, networks: readonly NetworkRecord[]): Problem[] {
  const limits = (network: NetworkRecord, to: string) => {
    const { closedEgress } = network
    if (isDnsSelector(to)) return closedEgress
    // An address may be reached by egress, or across the network.
    const mayBeOutside = to === OUTSIDE_SELECTOR || parseIp(bareIp(to))
    return enforcesRules(network) || (closedEgress && mayBeOutside)
  }
  const open = rulesOfLabels(labels).rules.filter(({ to }) => !networks.some((each) => limits(each, to)))
  if (networks.length === 0 || open.length === 0) return []
  const { name } = networks[0]!
  const message = `labels ovl.rule.* of ${workload} limit nothing: network ${name} needs no rule to ${open[0]!.to}`
  const hint = `when all rules are there: ovl network update ${name} ${isDnsSelector(open[0]!.to) ? "--closed-egress" : "--closed"}`
  return [newProblem("label_protects_nothing", { message, hint, tenant })]
}

function notApplied({ workload, tenant }: EndpointRecord, why: Pick<OvlError, "message" | "hint">): Problem {
  const message = `labels ovl.rule.* of ${workload} are not applied: ${why.message}`
  const hint = why.hint || "ovl keeps trying"
  return newProblem("rule_labels_ignored", { message, hint, tenant })
}
