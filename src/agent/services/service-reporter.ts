/**
 * Provides the events, metrics and status problems of services. A node that is no server reports members only on the
 * networks whose endpoints it receives.
 */
import { Timer } from "../../base/clock.ts"
import type { Measure } from "../../base/measures.ts"
import type { ChangeBatch } from "../../model/cluster-state.ts"
import { lostFamily } from "../../model/services/families.ts"
import { type Member, NOT_CHECKED } from "../../model/services/members.ts"
import { healthSchema, type ServiceRecord } from "../../model/services/service.ts"
import type { ServiceChange, TrackedService } from "../../model/services/tracker.ts"
import { tenantField } from "../../model/tenants/tenant.ts"
import type { ClusterStateReplica } from "../cluster-state/replica.ts"
import type { AgentContext, BatchSource, Component } from "../components.ts"
import { impossibleSelectorWarning } from "../../model/services/unusable-members.ts"
import { parseSelector } from "../../model/services/selector.ts"
import { newProblem, type Problem } from "../../model/problem.ts"
import { listOf } from "../../base/name-list.ts"

/** The most services that get a problem of their own in the status. */
const PROBLEMS_MAX = 10
/**
 * The most events emitted in one turn of the event loop, since one batch may change thousands of members. Events beyond
 * `EVENTS_WAITING_MAX` are emitted at once.
 */
const EVENTS_PER_TURN_MAX = 256
const EVENTS_WAITING_MAX = 65_536

interface Options extends Pick<AgentContext, "clusterState" | "serviceTracker" | "clock"> {
  events: Pick<AgentContext["events"], "emit">
  replica: Pick<ClusterStateReplica, "covers">
}

export class ServiceReporter implements Component {
  /** The queued events, each as a function that emits it. */
  readonly #waiting: (() => void)[] = []
  readonly #timer: Timer

  constructor(private readonly deps: Options) {
    this.#timer = new Timer(deps.clock, () => this.#emitSome(EVENTS_PER_TURN_MAX))
  }

  /** Emits the events for a batch of changes. The first batch of a stream is skipped: it repeats known facts. */
  applyBatch({ snapshot, opening }: ChangeBatch, source: BatchSource): void {
    if (snapshot || opening || source === "disk") return
    for (const change of this.deps.serviceTracker.changes) {
      if (change.isRepeated) continue
      this.#addService(change)
      this.#addMembers(change)
    }
    this.#emitSome(Math.max(EVENTS_PER_TURN_MAX, this.#waiting.length - EVENTS_WAITING_MAX))
  }

  close(): void {
    this.#emitSome(this.#waiting.length)
    this.#timer.close()
  }

  #emitSome(count: number): void {
    for (const emit of this.#waiting.splice(0, count)) emit()
    if (this.#waiting.length > 0) this.#timer.setUnlessPending(0)
  }

  #addService({ before, after }: ServiceChange): void {
    const isNextStage =
      (before?.service.previous ?? before?.service.leaving ?? before?.service.kept) &&
      before?.service.updated === after?.service.updated
    if (before?.service === after?.service || isNextStage) return
    const { service } = (after ?? before)!
    const verb = after ? (before ? "updated" : "created") : "removed"
    const fields = { ...this.#names(service), vip: service.vips[0]!, id: service.id }
    const message = `service ${service.name} at ${fields.vip} on ${fields.network} ${verb}`
    const tenant = this.#tenantOf(service)
    this.#waiting.push(() => this.deps.events.emit(`service_${verb}`, message, fields, tenant))
  }

  #addMembers({ before, after }: ServiceChange): void {
    if (!after) return
    const known = (member: Member) =>
      member.health === "critical" && member.output === NOT_CHECKED ? null : member.health
    const earlier = new Map(before?.members.map((member) => [member.endpoint.id, known(member)]))
    const names = this.#names(after.service)
    const tenant = this.#tenantOf(after.service)
    for (const member of after.members) {
      const { endpoint, health, output } = member
      if (known(member) === null || earlier.get(endpoint.id) === health) continue
      this.#waiting.push(() => {
        const why = health === "critical" ? `: ${output}` : ""
        const message = `member ${endpoint.name} of service ${names.service} is ${health}${why}`
        this.deps.events.emit(`member_${health}`, message, { ...names, member: endpoint.name, output }, tenant)
      })
    }
  }

  problems(): Problem[] {
    return [
      ...this.#unavailableProblems(),
      ...this.#misboundProblems(),
      ...this.#selectorProblems(),
      ...this.#projectProblems(),
    ]
  }

  /** Only services that take their members by name count: a selector of labels or addresses may mix projects on purpose. */
  #projectProblems(): Problem[] {
    const problems = this.#followed()
      .values()
      .filter(({ service }) => service.fromLabels || parseSelector(service.select).kind === "name")
      .flatMap(({ service, members }): Problem[] => {
        const projects = [...new Set(members.flatMap(({ endpoint }) => endpoint.project ?? []))].sort()
        if (projects.length < 2) return []
        const named = listOf(projects, 2)
        const message = `service ${service.name} on ${this.#names(service).network} has members of different Compose projects: ${named}`
        const hint = service.fromLabels
          ? "give each project's service its own name with the label ovl.service.name"
          : "select the members by a label, or by a name that only one project has"
        return [newProblem("service_projects_mixed", { message, hint, tenant: this.#tenantOf(service) })]
      })
    return problems.take(PROBLEMS_MAX).toArray()
  }

  #selectorProblems(): Problem[] {
    const problems = this.#followed()
      .values()
      .filter(({ members }) => members.length === 0)
      .flatMap(({ service }) =>
        impossibleSelectorWarning(this.deps.clusterState, service).map((each) => ({
          ...each,
          tenant: this.#tenantOf(service),
        })),
      )
    return problems.take(PROBLEMS_MAX).toArray()
  }

  /** A port without any listener is not reported in the status, because programs open some ports only on demand. */
  #misboundProblems(): Problem[] {
    const problems = this.#followed()
      .values()
      .flatMap(({ service, members }): Problem[] => {
        const member = members.find(({ unserved }) => unserved?.isMisbound)
        if (!member) return []
        const { network } = this.#names(service)
        const message = `service ${service.name} on ${network}: member ${member.endpoint.name} passes, but ${member.unserved!.why}`
        const hint = "make its program listen on all addresses: 0.0.0.0 or ::"
        return [newProblem("service_member_unreachable", { message, hint, tenant: this.#tenantOf(service) })]
      })
    return problems.take(PROBLEMS_MAX).toArray()
  }

  #unavailableProblems(): Problem[] {
    const unavailable = this.#followed().filter(({ members }) => whyUnavailable(members))
    return unavailable.slice(0, PROBLEMS_MAX).map(({ service, members }, at) => {
      const { network } = this.#names(service)
      const { clusterState } = this.deps
      const nodes = members
        .filter(({ isLost, isTried, endpoint }) => isLost || isTried || !clusterState.alive.has(endpoint.nodeId))
        .map(({ endpoint }) => clusterState.nameOf("nodes", endpoint.nodeId))
      const others = at === PROBLEMS_MAX - 1 ? unavailable.length - PROBLEMS_MAX : 0
      const message = `service ${service.name} on ${network}: ${whyUnavailable(members)}`
      return newProblem("service_unavailable", {
        message: others > 0 ? `${message}; the same applies to ${others} more` : message,
        hint: `ovl service inspect ${service.name}.${network}`,
        // A problem that counts further services gets no tenant, because the count includes all tenants' services.
        ...(others <= 0 && { tenant: this.#tenantOf(service) }),
        ...(nodes.length > 0 && { about: { nodes: [...new Set(nodes)] } }),
      })
    })
  }

  measures(): Measure[] {
    const values = this.#followed().flatMap(({ service, members }) =>
      healthSchema.options.map((health) => {
        const count = members.filter((member) => member.health === health).length
        return [{ ...this.#names(service), ...tenantField(this.#tenantOf(service)), health }, count] as const
      }),
    )
    return [{ name: "ovl_service_members", type: "gauge", help: "Members of a service, by their health.", values }]
  }

  #followed(): TrackedService[] {
    const { serviceTracker, replica } = this.deps
    return [...serviceTracker.services.values()].filter(({ service }) => replica.covers(service.networkId))
  }

  #tenantOf({ networkId }: ServiceRecord): string | undefined {
    return this.deps.clusterState.networks.get(networkId)?.tenant
  }

  #names({ name, networkId }: ServiceRecord) {
    return { service: name, network: this.deps.clusterState.nameOf("networks", networkId) }
  }
}

/**
 * Returns why a service is unavailable, or null. The loss of IPv6 alone is no problem: many programs listen only on
 * IPv4, and clients fall back to it.
 */
function whyUnavailable(members: readonly Member[]): string | null {
  const passing = members.find(({ health }) => health === "passing")
  const shown = passing ?? members.find(({ isTried }) => isTried) ?? members[0]
  if (!shown || (passing && lostFamily(members) !== 4)) return null
  const why = `${shown.endpoint.name}: ${shown.health === "draining" ? "drained" : shown.output}`
  return `no member is passing${passing ? " in IPv4" : ""} (${why})`
}
