/**
 * Removes records that are no longer needed: the member record of an endpoint that its service no longer selects, and a
 * service or rule from labels that no endpoint has. They have no effect meanwhile. One endpoint may have thousands of
 * member records, so they cannot be part of the endpoint's removal. The sweeper also marks the passing results of
 * failed nodes as stale, and drops kept selectors that have no former member left. Only the leader sweeps.
 */
import { sleep, Timer } from "../../base/clock.ts"
import { messageOf } from "../../base/errors.ts"
import { ENDPOINTS_PER_CALL_MAX } from "../../base/limits.ts"
import { forEachInSlices } from "../../linux/runtime/slices.ts"
import type { ClusterState, ChangeBatch } from "../../model/cluster-state.ts"
import { foldName } from "../../model/name-rule.ts"
import { type Identified, recordKey } from "../../model/resources.ts"
import { formerMembersOf, hasLostMembers, resolveKept, selectorOf, selects } from "../../model/services/members.ts"
import type { MemberRecord, ServiceRecord } from "../../model/services/service.ts"
import { STAGES } from "../../model/services/stages.ts"
import type { ClusterContext } from "../context.ts"
import type { Changes } from "../endpoints/removal.ts"
import { reservationsOn } from "../endpoints/reservations.ts"
import { partRemoval } from "../network-parts.ts"
import { remove, versionedRecord, writeRecord } from "../records.ts"
import { NO_CHANGE, RULES_LOCK, SERVICES_LOCK } from "../transactions.ts"
import { HeldByService } from "./holders.ts"
import { decideChanges } from "./members.ts"
import { serviceRemoval } from "./services.ts"
import { hasRuleEnded } from "../../model/rules/from-labels.ts"

/**
 * The delay before unneeded service and member records are removed. Changes within this time share one search for them,
 * because it reads all services.
 */
const SWEEP_DELAY_MS = 1_000
const SWEPT_AFTER = ["service", "member", "rule", "network", "endpoint", "alive"]
const SWEEP_LOCK = "service-sweep"

export class ServiceSweeper {
  readonly #timer: Timer
  readonly #unsubscribe: () => void
  /** The ids of the services without members that the last sweep has left, because they wait for a member. */
  readonly #spared = new Set<string>()
  #hasRecords = false

  constructor(private readonly context: ClusterContext) {
    this.#timer = new Timer(context.clock, () => void this.sweep())
    this.#unsubscribe = context.replication.onChange(() => this.#schedule())
  }

  /**
   * Schedules the removal of unneeded service and member records, if the changes may have left any. Call it with each
   * batch of changes to the cluster state.
   */
  apply({ changes }: ChangeBatch): void {
    this.#hasRecords ||= changes.some(
      ({ type, value }) => type === "service" || type === "member" || (type === "rule" && value?.fromLabels),
    )
    if (changes.some(({ type }) => SWEPT_AFTER.includes(type))) this.#schedule()
  }

  /**
   * Removes unneeded service and member records and marks the check results of failed nodes as stale, if this server is
   * the leader. Never rejects: after a failure it schedules another attempt.
   */
  async sweep(): Promise<void> {
    const { transactions, replication, log } = this.context
    if (replication.status().role !== "leader") return
    try {
      await transactions.runExclusive(SWEEP_LOCK, async () => {
        // The search for unneeded records repeats, because removing a service orphans its member records, and may end a
        // service that selects it.
        for (let hasMore = true; hasMore;) hasMore = await this.#sweepOnce()
      })
    } catch (error) {
      log.debug("cannot remove the records of former members, will retry", { why: messageOf(error) })
      this.#schedule()
    }
  }

  /**
   * Removes at once the rules from labels that a change of networks has forbidden. Returns the change's answer with the
   * revision for which the caller has to wait.
   */
  async withRulesSwept<T extends { revision: number }>(answer: T): Promise<T> {
    const hasRemoved = this.#hasRecords && (await this.#sweepRules())
    return hasRemoved ? { ...answer, revision: this.context.store.revision } : answer
  }

  /**
   * Runs a request. If a service from labels without members holds the name, address, port or quota that the request
   * needs, ends that service and repeats the request. The service ends no earlier than a sweep would end it without a
   * wait, so a request cannot take it from a member that restarts at once. If `dryRun` rejects, no service ends.
   */
  async overWaiting<T>(request: () => Promise<T>, dryRun?: () => Promise<unknown>): Promise<T> {
    const { clock, store } = this.context
    try {
      return await request()
    } catch (error) {
      if (!(error instanceof HeldByService && hasLostMembers(this.context.clusterState(), error.service))) throw error
      const holder = error.service
      await dryRun?.()
      if (!this.#spared.has(holder.id)) await sleep(clock, SWEEP_DELAY_MS)
      const services = () => this.context.clusterState().records("services")
      const isDue = (clusterState: ClusterState, each: ServiceRecord) =>
        each.id === holder.id && hasLostMembers(clusterState, each)
      await this.#changeEach(services, isDue, (ended) => serviceRemoval(store, ended))
      if (services().has(holder.id)) throw error
      return this.overWaiting(request)
    }
  }

  #sweepRules(): Promise<boolean> {
    const rules = () => this.context.clusterState().records("rules")
    return this.#changeEach(rules, hasRuleEnded, (ended) => partRemoval(this.context.store, "rules", ended))
  }

  close(): void {
    this.#unsubscribe()
    this.#timer.close()
  }

  #schedule(): void {
    if (this.#hasRecords) this.#timer.setUnlessPending(SWEEP_DELAY_MS)
  }

  /**
   * Removes services from labels that have no members and the records of former members, and marks the passing results
   * of failed nodes as stale. Returns true if it has changed anything.
   */
  async #sweepOnce(): Promise<boolean> {
    const { store } = this.context
    const services = () => this.context.clusterState().records("services")
    const members = () => this.context.clusterState().records("members")
    const rules = this.context.clusterState().records("rules")
    this.#hasRecords = members().size + services().size > 0 || rules.values().some(({ fromLabels }) => fromLabels)
    this.#spared.clear()
    const hasEnded = (clusterState: ClusterState, service: ServiceRecord) =>
      hasLostMembers(clusterState, service) && !this.#awaitsMember(clusterState, service)
    const found = [
      await this.#sweepRules(),
      await this.#changeEach(services, hasEnded, (ended) => serviceRemoval(store, ended)),
      await this.#changeEach(services, hasUnusedKept, (some) => this.#dropUnusedKept(some)),
      await this.#changeEach(members, isOrphan, (orphans) => ({
        compare: [],
        operations: orphans.map(({ id }) => remove(recordKey("members", id))),
      })),
      await this.#changeEach(members, isUnwatched, (unwatched) => decideChanges(store, unwatched.map(markedStale))),
    ]
    return found.includes(true)
  }

  /**
   * Whether a live node expects a member of the service to start again. The sweep is then repeated, because the end of a
   * reservation starts no sweep.
   */
  #awaitsMember({ alive }: ClusterState, { id, name, networkId }: ServiceRecord): boolean {
    const reservations = reservationsOn(this.context.store, networkId)
    if (!reservations.some(({ service, nodeId }) => service === foldName(name) && alive.has(nodeId))) return false
    this.#spared.add(id)
    this.#schedule()
    return true
  }

  #dropUnusedKept(services: readonly ServiceRecord[]): Changes {
    const changes: Changes = { compare: [], operations: [] }
    for (const service of services) {
      const { value, unchanged } = versionedRecord(this.context.store, "services", service.id)
      if (!Bun.deepEquals(value, service)) continue
      const kept = usedKept(this.context.clusterState(), service)
      changes.compare.push(unchanged)
      changes.operations.push(
        ...writeRecord("services", { ...service, kept: kept.length > 0 ? kept : undefined }, service),
      )
    }
    return changes
  }

  /**
   * Applies `change` to the records for which `isDue` holds. It scans the records once, in time slices, and each
   * transaction checks its own records again. Returns true if any transaction has changed something.
   */
  async #changeEach<T extends Identified>(
    records: () => ReadonlyMap<string, T>,
    isDue: (clusterState: ClusterState, record: T) => boolean,
    change: (due: T[]) => Changes,
  ): Promise<boolean> {
    const clusterState: ClusterState = this.context.clusterState()
    const ids: string[] = []
    await forEachInSlices([...records().values()], (record) => isDue(clusterState, record) && ids.push(record.id))
    let hasChanged = false
    for (let at = 0; at < ids.length; at += ENDPOINTS_PER_CALL_MAX) {
      const { result } = await this.context.transactions.run([SERVICES_LOCK, RULES_LOCK], () => {
        const present = records()
        const some = ids.slice(at, at + ENDPOINTS_PER_CALL_MAX).flatMap((id) => present.get(id) ?? [])
        const due = some.filter((record) => isDue(clusterState, record))
        const changes = due.length > 0 ? change(due) : NO_CHANGE
        return { ...changes, result: changes.operations.length > 0 }
      })
      hasChanged ||= result
    }
    return hasChanged
  }
}

function hasUnusedKept(clusterState: ClusterState, service: ServiceRecord): boolean {
  if (!service.kept || service.previous || service.leaving) return false
  return usedKept(clusterState, service).length < service.kept.length
}

function usedKept(clusterState: ClusterState, service: ServiceRecord): string[] {
  const formerMembers = (select: string) =>
    formerMembersOf(clusterState, service, [resolveKept(clusterState, service, select)])
  return (service.kept ?? []).filter((select) => formerMembers(select).length > 0)
}

function isOrphan(clusterState: ClusterState, { serviceId, endpointId }: MemberRecord): boolean {
  const service = clusterState.records("services").get(serviceId)
  const endpoint = clusterState.endpoints.get(endpointId)
  return !service || !endpoint || !STAGES.some((stage) => selects(selectorOf(clusterState, service, stage), endpoint))
}

function isUnwatched({ alive }: ClusterState, { nodeId, result }: MemberRecord): boolean {
  return result?.isPassing === true && !result.isStale && !alive.has(nodeId)
}

function markedStale({ serviceId, endpointId, result }: MemberRecord) {
  return { serviceId, endpointId, result: { ...result!, isStale: true as const } }
}
