/** Checks this node's members of services, and reports each result that the member's record in the catalog lacks. */
import { Timer } from "../../base/clock.ts"
import { messageOf } from "../../base/errors.ts"
import { ENDPOINTS_PER_CALL_MAX } from "../../base/limits.ts"
import type { Cluster } from "../../cluster/cluster.ts"
import type { ChangeBatch } from "../../model/catalog.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import { nodesWithout } from "../../model/features.ts"
import { isSameVerdict, type Verdict } from "../../model/services/findings.ts"
import { GOING_DOWN, selectorOf, selects, whyNotReady } from "../../model/services/members.ts"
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
import type { Check, Checker } from "../checks/checker.ts"
import type { probe } from "../checks/probes.ts"
import type { AgentContext, BatchSource } from "../components.ts"
import { probeAll, probeTargets } from "./member-probe.ts"

/** Every write makes all nodes read the service's members, so a wave of results is sent in few calls. */
export const REPORT_PAUSE_MS = 50
export const REPORT_RETRY_MS = 250
/** Of the outputs of a member that keeps failing, so many are written: `refused` may be followed by `404`. */
export const REASONS_MAX = 4
const WITHDRAWN: Verdict = { isPassing: false, output: GOING_DOWN }
const VANISHED: Verdict = { isPassing: false, output: "its namespace is gone" }
/** A node that still runs by then has not gone down after all. */
const WITHDRAWN_MAX_MS = 60_000

export interface MemberChecksOptions
  extends Pick<AgentContext, "nodeId" | "catalog" | "serviceTracker" | "clock" | "log"> {
  cluster: Pick<Cluster, "reportChecks">
  checker: Pick<Checker, "watch">
  probe: typeof probe
  /** True while the endpoint's interface is being created. */
  isAttaching: (endpoint: EndpointRecord) => boolean
  hasNamespace: (endpoint: EndpointRecord) => boolean
  /** Called when `verdictOf` may have changed for a member of this service. */
  onFinding: (serviceId: string) => void
}

interface Selected {
  service: ServiceRecord
  endpoint: EndpointRecord
  /** During a change of the service, one of these may be false. */
  isInForce: boolean
  isRequested: boolean
}

interface LocalMember extends Selected {
  /** Null until it is known. The record stands meanwhile, so that a restart changes nothing. */
  result: Verdict | null
  /** That of the former check, which other nodes are told meanwhile. */
  earlier: Verdict | null
  /** As `CheckResult.next`. */
  next: Verdict | null
  /** The record had the result when they were last compared. */
  isStored: boolean
  unwatch: (() => void)[]
}

export type PassingMember = Pick<Selected, "service" | "endpoint"> & Pick<Verdict, "failsIn">

export class MemberChecks {
  readonly #o: MemberChecksOptions
  /** By `memberId`. */
  readonly #members = new Map<string, LocalMember>()
  /** Ids of the members whose records may differ from their results. */
  readonly #unreported = new Set<string>()
  /** Ids of endpoints. */
  readonly #withdrawn = new Set<string>()
  readonly #timer: Timer
  readonly #withdrawalEnd: Timer
  #passing: readonly PassingMember[] | null = null
  #isStarted = false
  #hasFirstResults = false
  #isSynced = false
  #isReporting = false
  /** True until a server has answered, and after a report that has failed. */
  #isCutOff = true
  /** An older leader would store a member that fails in one family as passing in both. */
  #checksBothFamilies = false

  constructor(options: MemberChecksOptions) {
    this.#o = options
    this.#timer = new Timer(options.clock, () => void this.#report())
    this.#withdrawalEnd = new Timer(options.clock, () => {
      this.#withdrawn.clear()
      this.#followAll()
    })
  }

  /** Results are reported from now on. Those for the catalog on the disk may be of outdated settings. */
  catalogSynced(): void {
    this.#isSynced = true
    this.#isCutOff = false
    this.#followAll()
    for (const id of this.#members.keys()) this.#compare(id)
  }

  /** The checks also begin with the catalog on the disk, for which the kernel has got what it lacked. */
  applyBatch({ changes }: ChangeBatch, source?: BatchSource): void {
    if (!this.#isStarted && source !== "disk") return
    const hasNode = changes.some(({ type }) => type === "node")
    if (!this.#isStarted || (hasNode && this.#allKnowFamilies() !== this.#checksBothFamilies)) this.#followAll()
    for (const change of this.#o.serviceTracker.changes) this.#follow(change)
    for (const { type, id } of changes) if (type === "member") this.#compare(id)
  }

  /** A result that the store lacks. A failure counts at once; a success waits for the other nodes while a server answers. */
  verdictOf(id: string): Verdict | undefined {
    const result = this.#isUnreported(id) ? this.#members.get(id)!.result! : undefined
    return result && (!result.isPassing || this.#isCutOff) ? result : undefined
  }

  /** The same array until it changes. Null until the members of the start have their first results. */
  passing(): readonly PassingMember[] | null {
    this.#hasFirstResults ||= this.#isStarted && this.#members.values().every(({ result }) => result !== null)
    if (!this.#hasFirstResults) return null
    this.#passing ??= [...this.#members.values()].flatMap(({ service, endpoint, result, earlier }) => {
      const { isPassing, failsIn } = result ?? earlier ?? {}
      return isPassing && whyNotReady(endpoint) === null ? { service, endpoint, failsIn } : []
    })
    return this.#passing
  }

  /** The present members fail from now on. Resolves with the revision that has this. Errors: those of the cluster. */
  async withdraw(): Promise<number> {
    for (const { endpoint } of this.#members.values()) this.#withdrawn.add(endpoint.id)
    this.#withdrawalEnd.set(WITHDRAWN_MAX_MS)
    for (const [id, member] of [...this.#members]) this.#update(id, member)
    const reports = [...this.#members.values()].map(reportOf)
    let { revision } = this.#o.catalog
    while (reports.length > 0)
      revision = (await this.#o.cluster.reportChecks(reports.splice(0, ENDPOINTS_PER_CALL_MAX))).revision
    return revision
  }

  close(): void {
    this.#timer.close()
    this.#withdrawalEnd.close()
  }

  #allKnowFamilies(): boolean {
    return nodesWithout(this.#o.catalog.nodes.values(), "service_options").length === 0
  }

  #followAll(): void {
    this.#isStarted = true
    this.#checksBothFamilies = this.#allKnowFamilies()
    for (const tracked of this.#o.serviceTracker.services.values())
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
      if (endpoint.nodeId !== this.#o.nodeId || own.has(id)) continue
      for (const unwatch of this.#members.get(id)?.unwatch ?? []) unwatch()
      this.#members.delete(id)
      this.#passing = null
    }
  }

  /** The members, and the endpoints that a change is about to select. */
  #ownOf(tracked: TrackedService | undefined): Map<string, Selected> {
    const own = new Map<string, Selected>()
    if (!tracked) return own
    const { service, members, standbys } = tracked
    const requested = selectorOf(this.#o.catalog, service)
    const add = (endpoint: EndpointRecord, isInForce: boolean) => {
      const isRequested = endpoint.nodeId === this.#o.nodeId && selects(requested, endpoint)
      if (endpoint.nodeId === this.#o.nodeId && (isInForce || isRequested))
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
    const member: LocalMember = { ...selected, result: null, earlier, next: null, isStored: false, unwatch: [] }
    this.#members.set(id, member)
    this.#passing = null
    let reasons = 0
    this.#watch(member, isInForce ? IN_FORCE(service) : service, (result) => {
      const last = member.result
      // Thousands of members may share one probe.
      if (last && member.isStored && last.output === result.output && isSameVerdict(last, result)) return
      if (result.isPassing) reasons = 0
      else if (last?.isPassing !== false || result.output !== last.output) reasons++
      if (reasons <= REASONS_MAX) member.result = result
      this.#compare(id)
      if (isSameVerdict(last ?? undefined, result)) return
      this.#passing = null
      this.#o.onFinding(service.id)
    })
    if (service.previous && isRequested)
      this.#watch(member, service, (result) => {
        member.next = result
        this.#compare(id)
      })
    // Last, so that an unchanged check keeps its schedule.
    for (const unwatch of before?.unwatch ?? []) unwatch()
  }

  #watch({ service, endpoint, unwatch }: LocalMember, settings: MemberSettings, onResult: (result: Verdict) => void) {
    const { catalog, checker, probe, isAttaching, hasNamespace } = this.#o
    if (this.#withdrawn.has(endpoint.id)) return onResult(WITHDRAWN)
    const { intervalMs } = service
    const watch = (subject: unknown, probeOnce: Check["probe"]) => {
      const check: Check = {
        key: JSON.stringify([endpoint.id, endpoint.netnsId, subject, intervalMs]),
        intervalMs,
        timeoutMs: checkTimeoutMs(service),
        probe: async (signal) => (isAttaching(endpoint) ? null : probeOnce(signal)),
      }
      unwatch.push(checker.watch(check, onResult))
    }
    const all = probeTargets(checkOf(settings), endpoint, catalog.networks.get(endpoint.networkId))
    if (Array.isArray(all)) {
      const targets = this.#checksBothFamilies ? all : all.slice(0, 1)
      return watch(targets, (signal) => probeAll(probe, targets, signal))
    }
    // After a reboot the catalog has the members of the last boot, until a server has stored their removal.
    const hasVanished = all.isPassing && endpoint.netns !== null && !isAttaching(endpoint) && !hasNamespace(endpoint)
    if (hasVanished) watch("namespace", async () => (hasNamespace(endpoint) ? all : VANISHED))
    else onResult(all)
  }

  #compare(id: string): void {
    const member = this.#members.get(id)
    if (!this.#isSynced || !member) return
    member.isStored = !this.#isUnreported(id)
    if (member.isStored) return
    this.#unreported.add(id)
    this.#timer.setUnlessPending(0)
  }

  /** Another output of a passing member is not worth a write. */
  #isUnreported(id: string): boolean {
    const member = this.#members.get(id)
    if (!member?.result) return false
    const stored = this.#o.catalog.records("members").get(id)?.result
    const { result } = reportOf(member)
    if (!stored || !isSameVerdict(stored, result) || stored.netnsId !== result.netnsId) return true
    if (stored.next?.change !== result.next?.change || !isSameVerdict(stored.next, result.next)) return true
    return result.isPassing ? stored.isStale === true : stored.output !== result.output
  }

  /** One call at a time; results that change meanwhile share the next. */
  async #report(): Promise<void> {
    if (this.#isReporting) return
    const ids = this.#unreported.values().take(ENDPOINTS_PER_CALL_MAX).toArray()
    for (const id of ids) this.#unreported.delete(id)
    const reports = ids.filter((id) => this.#isUnreported(id)).map((id) => reportOf(this.#members.get(id)!))
    if (ids.length === 0) return
    this.#isReporting = true
    try {
      if (reports.length > 0) await this.#o.cluster.reportChecks(reports)
      this.#isCutOff = false
      this.#timer.set(ids.length < ENDPOINTS_PER_CALL_MAX ? REPORT_PAUSE_MS : 0)
    } catch (error) {
      this.#o.log.debug("cannot report the health of members, will retry", { why: messageOf(error) })
      for (const id of ids) this.#unreported.add(id)
      if (!this.#isCutOff) for (const { service } of this.#members.values()) this.#o.onFinding(service.id)
      this.#isCutOff = true
      this.#timer.set(REPORT_RETRY_MS)
    } finally {
      this.#isReporting = false
    }
  }
}

function reportOf({ service, endpoint, result, next }: LocalMember) {
  const stored: CheckResult = {
    ...storedVerdict(result!),
    netnsId: endpoint.netnsId,
    ...(next && { next: { ...storedVerdict(next), change: service.updated ?? "" } }),
  }
  return { serviceId: service.id, endpointId: endpoint.id, result: stored }
}

function storedVerdict({ isPassing, output, failsIn }: Verdict): Verdict {
  return { isPassing, output: output.slice(0, OUTPUT_MAX_CHARS), ...(failsIn && { failsIn }) }
}
