/** Checks the service members on this node, and reports each result that differs from the member's stored record. */
import { Timer } from "../../base/clock.ts"
import { messageOf } from "../../base/errors.ts"
import { ENDPOINTS_PER_CALL_MAX } from "../../base/limits.ts"
import type { Cluster } from "../../cluster/cluster.ts"
import type { Diagnostics } from "../../kernel/kernel.ts"
import type { ChangeBatch } from "../../model/cluster-state.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { problemOfTenant } from "../../model/tenants/tenant.ts"
import { isSameVerdict, type Verdict } from "../../model/services/findings.ts"
import { isWithdrawn, selectorOf, selects, whyNotReady, WORKLOAD_PAUSED } from "../../model/services/members.ts"
import {
  type CheckResult,
  memberId,
  type MemberSettings,
  OUTPUT_MAX_CHARS,
  type ServiceRecord,
} from "../../model/services/service.ts"
import { checkOf, checkTimeoutMs } from "../../model/services/settings.ts"
import { IN_FORCE } from "../../model/services/stages.ts"
import type { ServiceChange, TrackedService } from "../../model/services/tracker.ts"
import { isUpgraded } from "../../model/versions.ts"
import type { Check, Checker } from "../checks/checker.ts"
import type { probe, ProbeTarget } from "../checks/probes.ts"
import type { AgentContext, BatchSource } from "../components.ts"
import { AcceptWatch } from "./accept-watch.ts"
import { CheckHistory } from "./check-history.ts"
import { probeAll, probeTargets } from "./member-probe.ts"
import { UnservedPorts } from "./unserved-ports.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

/**
 * The pause between two reports. Every write makes all nodes read the service's members, so a wave of results is sent
 * in few calls.
 */
export const REPORT_PAUSE_MS = 50
export const REPORT_RETRY_MS = 250
/** The most changes of output that are stored for a member that keeps failing, such as `refused` and then `404`. */
export const REASONS_MAX = 4
const VANISHED: Verdict = { isPassing: false, output: "its namespace is gone" }
/** The most stalled members that get a problem in the status. */
const PROBLEMS_MAX = 10

export interface MemberChecksOptions
  extends Pick<AgentContext, "nodeId" | "clusterState" | "serviceTracker" | "clock" | "log"> {
  cluster: Pick<Cluster, "reportChecks">
  checker: Pick<Checker, "watch">
  probe: typeof probe
  diagnostics: Pick<Diagnostics, "acceptQueue" | "unaccepted" | "listeningPorts">
  /** True while the endpoint's interface is being created. */
  isAttaching: (endpoint: EndpointRecord) => boolean
  hasNamespace: (endpoint: EndpointRecord) => boolean
  /** Returns the output for a member whose program is paused, or null. Call `recheck` when a pause begins. */
  whyPaused: (endpoint: EndpointRecord) => string | null
  /** Called when `verdictOf` may have changed for a member of this service. */
  onFinding: (serviceId: string) => void
}

interface Selected {
  service: ServiceRecord
  endpoint: EndpointRecord
  /**
   * Whether the service's settings in force select the endpoint. `isRequested` says the same of the requested settings.
   * One of the two can be false only during a change of the service.
   */
  isInForce: boolean
  isRequested: boolean
}

interface LocalMember extends Selected {
  /**
   * The check's latest result, or null before the first. The stored record holds meanwhile, so a restart is harmless.
   */
  result: Verdict | null
  /** The result of the member's previous check, which other nodes get until `result` is known. */
  earlier: Verdict | null
  /** The result of the check with the requested settings, during a change of the service. */
  next: Verdict | null
  /** Whether the stored record had the same result when the two were last compared. */
  isStored: boolean
  unwatch: (() => void)[]
}

export type PassingMember = Pick<Selected, "service" | "endpoint"> & Pick<Verdict, "failsIn" | "isStalled">

interface WithdrawalCause {
  output: string
  /** Whether a member is still checked, and gets connections while its check passes and no other member's does. */
  isLastResort?: boolean
}

export interface HealthChange {
  /** The services that may have sent connections to the endpoints until now. */
  services: ServiceRecord[]
  /** Stores the members' health, and resolves to the revision. Throws the cluster's errors. */
  report: () => Promise<number>
}

export interface Withdrawal extends HealthChange {
  /** Lets the members return with their next passing check, unless they were withdrawn again meanwhile. */
  end: () => void
}

export class MemberChecks {
  readonly #unserved: UnservedPorts
  /** The service members on this node, by `memberId`. */
  readonly #members = new Map<string, LocalMember>()
  /** Ids of the members whose records may differ from their results. */
  readonly #unreported = new Set<string>()
  /** The endpoints that `withdraw` has taken out of their services, by id. */
  readonly #withdrawn = new Map<string, WithdrawalCause>()
  readonly #timer: Timer
  #passing: readonly PassingMember[] | null = null
  #isStarted = false
  #hasFirstResults = false
  #isSynced = false
  #isReporting = false
  /** Whether this node is cut off from the servers: true until a server has answered, and after a failed report. */
  #isCutOff = true

  constructor(private readonly deps: MemberChecksOptions) {
    this.#unserved = new UnservedPorts(deps)
    this.#timer = new Timer(deps.clock, () => void this.#report())
  }

  /** Starts to report results. Earlier results, based on the cluster state from disk, may reflect outdated settings. */
  clusterStateSynced(): void {
    this.#isSynced = true
    this.#isCutOff = false
    this.#followAll()
    for (const id of this.#members.keys()) this.#compare(id)
  }

  /**
   * Updates the checks after a batch of changes. The checks already start with the cluster state loaded from disk,
   * because the kernel's missing objects have been restored from that state.
   */
  applyBatch({ changes }: ChangeBatch, source?: BatchSource): void {
    if (!this.#isStarted && source !== "disk") return
    if (!this.#isStarted) this.#followAll()
    for (const change of this.deps.serviceTracker.changes) this.#follow(change)
    for (const { type, id } of changes) if (type === "member") this.#compare(id)
  }

  /**
   * Returns the member's result if the store lacks it. A failure counts at once. A success counts only while no server
   * answers; otherwise it takes effect through the store, as on the other nodes.
   */
  verdictOf(id: string): Verdict | undefined {
    const result = this.#isUnreported(id) ? this.#members.get(id)!.result! : undefined
    return result && (!result.isPassing || this.#isCutOff) ? result : undefined
  }

  awaitsCheck(id: string): boolean {
    const member = this.#members.get(id)
    const verdict = member && (member.result ?? member.earlier)
    return verdict === null || verdict?.isInherited === true
  }

  /**
   * Returns the passing and the stalled members, as the same array until they change. Returns null until all members
   * that existed at the start have their first result.
   */
  passing(): readonly PassingMember[] | null {
    this.#hasFirstResults ||= this.#isStarted && this.#members.values().every(({ result }) => result !== null)
    if (!this.#hasFirstResults) return null
    this.#passing ??= [...this.#members.values()].flatMap(({ service, endpoint, result, earlier }) => {
      const { isPassing, failsIn, isStalled } = result ?? earlier ?? {}
      return (isPassing || isStalled) && whyNotReady(endpoint) === null ? { service, endpoint, failsIn, isStalled } : []
    })
    return this.#passing
  }

  /** Marks the endpoints as failed in all their services. Each call needs a `cause` object of its own. */
  withdraw(endpoints: readonly EndpointRecord[], cause: WithdrawalCause): Withdrawal {
    const ids = new Set(endpoints.map(({ id }) => id))
    const members = [...this.#members].filter(([, { endpoint }]) => ids.has(endpoint.id))
    // An earlier withdrawal for the same cause may not have reached all nodes yet.
    const serving = members.filter(
      ([, { result }]) => !result || result.isPassing || result.isStalled || result.output === cause.output,
    )
    for (const id of ids) this.#withdrawn.set(id, cause)
    return {
      ...this.recheck(endpoints),
      services: serving.map(([, { service }]) => service),
      end: () => {
        for (const id of ids) if (this.#withdrawn.get(id) === cause) this.#withdrawn.delete(id)
        this.recheck(endpoints)
      },
    }
  }

  /** Judges the endpoints again in all their services, without waiting for their next probes. */
  recheck(endpoints: readonly EndpointRecord[]): HealthChange {
    const ids = new Set(endpoints.map(({ id }) => id))
    const members = () => [...this.#members].filter(([, { endpoint }]) => ids.has(endpoint.id))
    for (const [id, member] of members()) this.#update(id, member)
    return {
      services: members().map(([, { service }]) => service),
      report: () => this.#reportNow(members().map(([, member]) => member)),
    }
  }

  async #reportNow(members: readonly LocalMember[]): Promise<number> {
    const reports = members.filter(({ result }) => result !== null).map((each) => this.#reportOf(each))
    let { revision } = this.deps.clusterState
    while (reports.length > 0)
      revision = (await this.deps.cluster.reportChecks(reports.splice(0, ENDPOINTS_PER_CALL_MAX))).revision
    return revision
  }

  problems(): Problem[] {
    // A paused workload has a problem of its own.
    const isExplained = (result: Verdict) => isWithdrawn(result) || result.output === WORKLOAD_PAUSED
    const stalled = this.#members.values().filter(({ result }) => result?.isStalled && !isExplained(result))
    return Array.from(stalled.take(PROBLEMS_MAX), ({ service, endpoint, result }) => {
      const { clusterState } = this.deps
      const network = clusterState.nameOf("networks", service.networkId)
      const problem: Problem = newProblem("service_member_stalled", {
        message: `member ${endpoint.name} of service ${service.name} on ${network} is slow, stopped or hangs: ${result!.output}`,
        hint: `resume or restart the program, or raise --check-timeout; \`ovl service inspect ${service.name}.${network}\` lists the other members`,
      })
      return problemOfTenant(problem, clusterState.networks.get(service.networkId)?.tenant)
    })
  }

  close(): void {
    this.#timer.close()
  }

  #followAll(): void {
    this.#isStarted = true
    for (const tracked of this.deps.serviceTracker.services.values())
      for (const [id, selected] of this.#ownOf(tracked)) this.#update(id, selected)
  }

  #follow({ before, after }: ServiceChange): void {
    const own = this.#ownOf(after)
    for (const [id, selected] of own) {
      const known = this.#members.get(id)
      const keys = ["service", "endpoint", "isInForce", "isRequested"] as const
      if (keys.some((key) => known?.[key] !== selected[key])) this.#update(id, selected)
    }
    for (const { endpoint } of before ? [...before.members, ...before.standbys] : []) {
      const id = memberId(before!.service.id, endpoint.id)
      if (endpoint.nodeId !== this.deps.nodeId || own.has(id)) continue
      for (const unwatch of this.#members.get(id)?.unwatch ?? []) unwatch()
      this.#members.delete(id)
      this.#passing = null
    }
  }

  /** Returns the service's members on this node, and the local endpoints that a pending change is about to select. */
  #ownOf(tracked: TrackedService | undefined): Map<string, Selected> {
    const own = new Map<string, Selected>()
    if (!tracked) return own
    const { service, members, standbys } = tracked
    const requested = selectorOf(this.deps.clusterState, service)
    const add = (endpoint: EndpointRecord, isInForce: boolean) => {
      const isRequested = endpoint.nodeId === this.deps.nodeId && selects(requested, endpoint)
      if (endpoint.nodeId === this.deps.nodeId && (isInForce || isRequested))
        own.set(memberId(service.id, endpoint.id), { service, endpoint, isInForce, isRequested })
    }
    for (const { endpoint } of members) add(endpoint, true)
    for (const { endpoint } of standbys) add(endpoint, false)
    return own
  }

  #update(id: string, selected: Selected): void {
    const { service, endpoint, isInForce, isRequested } = selected
    const before = this.#members.get(id)
    const earlier = before?.endpoint.netnsId === endpoint.netnsId ? (before.result ?? before.earlier) : null
    // A withdrawn member stays out until its next check: without a server, its stored record still says that it passes.
    const withdrawn = before?.result && isWithdrawn(before.result) ? before.result : null
    const member: LocalMember = { ...selected, result: withdrawn, earlier, next: null, isStored: false, unwatch: [] }
    this.#members.set(id, member)
    this.#passing = null
    let reasons = 0
    this.#watch(member, isInForce ? IN_FORCE(service) : service, (verdict) => {
      const result = this.#unserved.addTo(verdict, service, endpoint)
      const last = member.result
      const hasSameText = last?.output === result.output && last.unserved?.why === result.unserved?.why
      // Return early if nothing has changed, because thousands of members may share one probe.
      if (member.isStored && hasSameText && isSameVerdict(last, result)) return
      if (result.isPassing) reasons = 0
      else if (last?.isPassing !== false || result.output !== last.output) reasons++
      if (reasons <= REASONS_MAX || !isSameVerdict(last ?? undefined, result)) member.result = result
      this.#compare(id)
      if (isSameVerdict(last ?? undefined, result)) return
      this.#passing = null
      this.deps.onFinding(service.id)
    })
    if (service.previous && isRequested)
      this.#watch(member, service, (result) => {
        member.next = result
        this.#compare(id)
      })
    // Unsubscribe from the member's former checks last, so that an unchanged check keeps its schedule.
    for (const unwatch of before?.unwatch ?? []) unwatch()
  }

  #watch(member: LocalMember, settings: MemberSettings, listener: (result: Verdict) => void) {
    const { service, endpoint, unwatch } = member
    const { clusterState, checker, isAttaching, hasNamespace, whyPaused } = this.deps
    const cause = this.#withdrawn.get(endpoint.id)
    if (cause && !cause.isLastResort) return listener({ isPassing: false, output: cause.output })
    const onResult = (result: Verdict) => {
      const output = cause?.output ?? whyPaused(endpoint)
      listener(output === null ? result : asLastResort(result, output))
    }
    const { intervalMs, checkFailures = 1 } = service
    const timeoutMs = checkTimeoutMs(service)
    const watch = (subject: unknown, probeOnce: Check["probe"]) => {
      const isInForce = settings === IN_FORCE(service)
      const known = isInForce ? (member.result ?? this.#knownVerdict(service, endpoint)) : undefined
      const history = new CheckHistory(checkFailures, known)
      const check: Check = {
        key: JSON.stringify([endpoint.id, endpoint.netnsId, subject, intervalMs, timeoutMs, checkFailures]),
        intervalMs,
        timeoutMs,
        judge: (result) => history.judge(result),
        probe: async (signal) => (isAttaching(endpoint) ? null : probeOnce(signal)),
      }
      unwatch.push(checker.watch(check, onResult))
    }
    const all = probeTargets(checkOf(settings), endpoint, clusterState.networks.get(endpoint.networkId))
    if (Array.isArray(all)) return watch(all, this.#probeOf(endpoint, all))
    // After a reboot the cluster state has the members of the last boot, until a server has stored their removal.
    const hasVanished = all.isPassing && endpoint.netns !== null && !isAttaching(endpoint) && !hasNamespace(endpoint)
    if (hasVanished) return watch("namespace", async () => (hasNamespace(endpoint) ? all : VANISHED))
    onResult(all)
    // A pause is polled, because it also ends unannounced: a restart policy replaces a paused command that was killed.
    if (whyPaused(endpoint) !== null) watch(all, async () => all)
  }

  /** Returns the result of the member's last stored check, unless its namespace has ended since. */
  #knownVerdict(service: ServiceRecord, endpoint: EndpointRecord): Verdict | undefined {
    const { result } = this.deps.clusterState.records("members").get(memberId(service.id, endpoint.id)) ?? {}
    if (!result || result.netnsId !== endpoint.netnsId || !this.deps.hasNamespace(endpoint)) return undefined
    return storedVerdict({ ...result, unserved: undefined, isInherited: result.isPassing || undefined })
  }

  /** Returns the member's probe. An HTTP check needs no look at the accept queue, because the program must answer it. */
  #probeOf({ netns }: EndpointRecord, targets: readonly ProbeTarget[]): Check["probe"] {
    const { probe, clock, diagnostics } = this.deps
    const { port, path } = targets[0]!
    if (path !== undefined) return (signal) => probeAll(probe, targets, signal)
    const listener = { ns: netns || HOST_NAMESPACE, addresses: targets.map(({ address }) => address), port }
    const accepts = new AcceptWatch({ clock, diagnostics, listener })
    return (signal) => accepts.check(() => probeAll(probe, targets, signal))
  }

  #compare(id: string): void {
    const member = this.#members.get(id)
    if (!this.#isSynced || !member) return
    member.isStored = !this.#isUnreported(id)
    if (member.isStored) return
    this.#unreported.add(id)
    this.#timer.setUnlessPending(0)
  }

  /** Whether the member's result must be written to the store. A passing member's new output is not worth a write. */
  #isUnreported(id: string): boolean {
    const member = this.#members.get(id)
    if (!member?.result) return false
    const stored = this.deps.clusterState.records("members").get(id)?.result
    const { result } = this.#reportOf(member)
    if (!stored || !isSameVerdict(stored, result) || stored.netnsId !== result.netnsId) return true
    if (stored.next?.change !== result.next?.change || !isSameVerdict(stored.next, result.next)) return true
    if (!Bun.deepEquals(stored.unserved, result.unserved)) return true
    return result.isPassing ? stored.isStale === true : stored.output !== result.output
  }

  #reportOf({ service, endpoint, result, next }: LocalMember) {
    // A leader of the last release would drop `isInherited`, and the report would be repeated without end.
    const isInherited = result!.isInherited && (isUpgraded(this.deps.clusterState.nodes.values()) || undefined)
    const stored: CheckResult = {
      ...storedVerdict({ ...result!, isInherited }),
      netnsId: endpoint.netnsId,
      ...(next && { next: { ...storedVerdict(next), change: service.updated ?? "" } }),
    }
    return { serviceId: service.id, endpointId: endpoint.id, result: stored }
  }

  /** Sends the unreported results, one call at a time. Results that change meanwhile share the next call. */
  async #report(): Promise<void> {
    if (this.#isReporting) return
    const ids = this.#unreported.values().take(ENDPOINTS_PER_CALL_MAX).toArray()
    for (const id of ids) this.#unreported.delete(id)
    const reports = ids.filter((id) => this.#isUnreported(id)).map((id) => this.#reportOf(this.#members.get(id)!))
    if (ids.length === 0) return
    this.#isReporting = true
    try {
      if (reports.length > 0) await this.deps.cluster.reportChecks(reports)
      this.#isCutOff = false
      this.#timer.set(ids.length < ENDPOINTS_PER_CALL_MAX ? REPORT_PAUSE_MS : 0)
    } catch (error) {
      this.deps.log.debug("cannot report the health of members, will retry", { why: messageOf(error) })
      for (const id of ids) this.#unreported.add(id)
      if (!this.#isCutOff) for (const { service } of this.#members.values()) this.deps.onFinding(service.id)
      this.#isCutOff = true
      this.#timer.set(REPORT_RETRY_MS)
    } finally {
      this.#isReporting = false
    }
  }
}

/** Marks a passing or late member as stalled for this reason. All nodes then use it only if no other member passes. */
function asLastResort(verdict: Verdict, output: string): Verdict {
  return verdict.isPassing || verdict.isStalled ? { ...verdict, isPassing: false, isStalled: true, output } : verdict
}

function storedVerdict({ isPassing, output, failsIn, isStalled, isInherited, unserved }: Verdict): Verdict {
  return {
    isPassing,
    output: output.slice(0, OUTPUT_MAX_CHARS),
    ...(failsIn && { failsIn }),
    ...(isStalled && { isStalled }),
    ...(isInherited && { isInherited }),
    ...(unserved && { unserved }),
  }
}
