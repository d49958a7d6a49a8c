/** Checks this node's members of services, and reports each result that the member's record in the catalog lacks. */
import { Timer } from "../../base/clock.ts"
import { messageOf } from "../../base/errors.ts"
import { ENDPOINTS_PER_CALL_MAX } from "../../base/limits.ts"
import type { Cluster } from "../../cluster/cluster.ts"
import { bareIp } from "../../model/addresses/ip.ts"
import type { ChangeBatch } from "../../model/catalog.ts"
import { hiddenNamespace } from "../../model/kernel/dataplane.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import { isGuest } from "../../model/endpoint-kind.ts"
import { hasGateway } from "../../model/network.ts"
import { whyNotReady } from "../../model/services/members.ts"
import { memberId, OUTPUT_MAX_CHARS, type ServiceRecord } from "../../model/services/service.ts"
import { checkOf } from "../../model/services/settings.ts"
import type { ServiceChange, TrackedService } from "../../model/services/tracker.ts"
import type { Check, Checker, ProbeResult } from "../checks/checker.ts"
import type { probe } from "../checks/probes.ts"
import type { AgentContext } from "../components.ts"

/** Every write makes all nodes read the service's members, so a wave of results is sent in few calls. */
export const REPORT_PAUSE_MS = 50
export const REPORT_RETRY_MS = 250
/** Of the outputs of a member that keeps failing, so many are written: `refused` may be followed by `404`. */
export const REASONS_MAX = 4
/** With a longer interval, a silent member would keep a probe's socket for all of it. */
const PROBE_MAX_MS = 10_000
const GUEST_UNCHECKED = "a guest cannot be checked on a network without a gateway: use --check none"

export interface MemberChecksOptions
  extends Pick<AgentContext, "nodeId" | "catalog" | "serviceTracker" | "clock" | "log"> {
  cluster: Pick<Cluster, "reportChecks">
  checker: Pick<Checker, "watch">
  probe: typeof probe
  /** True while the endpoint's interface is being created. */
  isAttaching: (endpoint: EndpointRecord) => boolean
}

interface LocalMember {
  service: ServiceRecord
  endpoint: EndpointRecord
  /** Null until it is known. The record stands meanwhile, so that a restart changes nothing. */
  result: ProbeResult | null
  unwatch?: () => void
}

export class MemberChecks {
  readonly #o: MemberChecksOptions
  /** By `memberId`. */
  readonly #members = new Map<string, LocalMember>()
  /** Ids of the members whose records may differ from their results. */
  readonly #unreported = new Set<string>()
  readonly #timer: Timer
  #isSynced = false
  #isReporting = false

  constructor(options: MemberChecksOptions) {
    this.#o = options
    this.#timer = new Timer(options.clock, () => void this.#report())
  }

  /** Before that, the kernel may not admit the replies yet. */
  catalogSynced(): void {
    this.#isSynced = true
    for (const after of this.#o.serviceTracker.services.values()) this.#follow({ before: undefined, after })
  }

  applyBatch({ changes }: ChangeBatch): void {
    if (!this.#isSynced) return
    for (const change of this.#o.serviceTracker.changes) this.#follow(change)
    for (const { type, id } of changes) if (type === "member") this.#compare(id)
  }

  close(): void {
    this.#timer.close()
  }

  #follow({ before, after }: ServiceChange): void {
    const own = this.#ownOf(after)
    for (const [id, endpoint] of own) this.#update(id, after!.service, endpoint)
    for (const id of this.#ownOf(before).keys()) {
      if (own.has(id)) continue
      this.#members.get(id)?.unwatch?.()
      this.#members.delete(id)
    }
  }

  #ownOf(tracked: TrackedService | undefined): Map<string, EndpointRecord> {
    const own = tracked?.members.filter(({ endpoint }) => endpoint.nodeId === this.#o.nodeId) ?? []
    return new Map(own.map(({ endpoint }) => [memberId(tracked!.service.id, endpoint.id), endpoint]))
  }

  #update(id: string, service: ServiceRecord, endpoint: EndpointRecord): void {
    const before = this.#members.get(id)
    if (before?.service === service && before.endpoint === endpoint) return
    const member: LocalMember = { service, endpoint, result: null }
    this.#members.set(id, member)
    let reasons = 0
    const onResult = (result: ProbeResult) => {
      if (result.isPassing) reasons = 0
      else if (member.result?.isPassing !== false || result.output !== member.result.output) reasons++
      if (reasons <= REASONS_MAX) member.result = result
      this.#compare(id)
    }
    const check = this.#checkOf(service, endpoint)
    if ("probe" in check) member.unwatch = this.#o.checker.watch(check, onResult)
    else onResult(check)
    // Last, so that an unchanged check keeps its schedule.
    before?.unwatch?.()
  }

  /** Or the result, where no probe is needed for it. */
  #checkOf(service: ServiceRecord, endpoint: EndpointRecord): Check | ProbeResult {
    const { catalog, probe, isAttaching } = this.#o
    const check = checkOf(service)
    // Stored, so that the member stays while a check that is added later has its first probe.
    if (!check) return { isPassing: true, output: "" }
    // A container that is starting or unhealthy is probed, so that the result is there when it is healthy.
    const absence = whyNotReady({ ...endpoint, starting: undefined, unhealthy: undefined })
    if (absence) return { isPassing: false, output: absence }
    // Without a gateway the network's namespace has no address, so the member's own is used. A guest has none.
    const network = catalog.networks.get(endpoint.networkId)
    const isFromGateway = network !== undefined && hasGateway(network)
    if (!isFromGateway && isGuest(endpoint)) return { isPassing: false, output: GUEST_UNCHECKED }
    const namespace = isFromGateway ? hiddenNamespace(network.id) : endpoint.netns || undefined
    const target = { ...check, namespace, address: bareIp(endpoint.ip!) }
    const { intervalMs } = service
    return {
      key: JSON.stringify([endpoint.id, endpoint.netnsId, check, intervalMs]),
      intervalMs,
      timeoutMs: Math.min(intervalMs, PROBE_MAX_MS),
      probe: async (signal) => (isAttaching(endpoint) ? null : probe(target, signal)),
    }
  }

  #compare(id: string): void {
    if (!this.#isUnreported(id)) return
    this.#unreported.add(id)
    this.#timer.setUnlessPending(0)
  }

  /** Another output of a passing member is not worth a write. */
  #isUnreported(id: string): boolean {
    const member = this.#members.get(id)
    if (!member?.result) return false
    const stored = this.#o.catalog.records("members").get(id)?.result
    const { isPassing, output, netnsId } = reportOf(member).result
    if (stored?.isPassing !== isPassing || stored.netnsId !== netnsId) return true
    return isPassing ? stored.isStale === true : stored.output !== output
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
      this.#timer.set(ids.length < ENDPOINTS_PER_CALL_MAX ? REPORT_PAUSE_MS : 0)
    } catch (error) {
      this.#o.log.debug("cannot report the health of members, will retry", { why: messageOf(error) })
      for (const id of ids) this.#unreported.add(id)
      this.#timer.set(REPORT_RETRY_MS)
    } finally {
      this.#isReporting = false
    }
  }
}

function reportOf({ service, endpoint, result }: LocalMember) {
  const { isPassing, output } = result!
  const stored = { isPassing, output: output.slice(0, OUTPUT_MAX_CHARS), netnsId: endpoint.netnsId }
  return { serviceId: service.id, endpointId: endpoint.id, result: stored }
}
