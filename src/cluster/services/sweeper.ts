/**
 * Removes what has lost its reason to exist: the record of an endpoint that is no member any more, and a service from
 * labels that has no members. Nothing reads such records meanwhile. One endpoint may have thousands of them, so they
 * cannot be part of its removal. Also marks the passing results of failed nodes as stale. Only the leader sweeps.
 */
import { Timer } from "../../base/clock.ts"
import { messageOf } from "../../base/errors.ts"
import { ENDPOINTS_PER_CALL_MAX } from "../../base/limits.ts"
import type { Catalog, ChangeBatch } from "../../model/catalog.ts"
import { recordKey } from "../../model/resources.ts"
import { selectedEndpoints, standbysOf } from "../../model/services/members.ts"
import { memberId } from "../../model/services/service.ts"
import { IN_FORCE } from "../../model/services/stages.ts"
import type { ClusterContext } from "../context.ts"
import { remove } from "../records.ts"
import { type Decision, NO_CHANGE, SERVICES_LOCK } from "../transactions.ts"
import { decideChanges } from "./members.ts"
import { serviceRemoval } from "./services.ts"

/** A sweep reads all services, so the changes of this time share one. */
const SWEEP_DELAY_MS = 1_000

export class ServiceSweeper {
  readonly #context: ClusterContext
  readonly #catalog: () => Catalog
  readonly #timer: Timer
  readonly #unsubscribe: () => void
  #hasRecords = false

  /** `catalog` returns all records, as the store has them. */
  constructor(context: ClusterContext, catalog: () => Catalog) {
    this.#context = context
    this.#catalog = catalog
    this.#timer = new Timer(context.clock, () => void this.sweep())
    this.#unsubscribe = context.replication.onChange(() => this.#schedule())
  }

  /** Call with each batch of the catalog. */
  apply({ changes }: ChangeBatch): void {
    this.#hasRecords ||= changes.some(({ type }) => type === "service" || type === "member")
    if (changes.some(({ type }) => ["service", "member", "endpoint", "alive"].includes(type))) this.#schedule()
  }

  /** Never rejects; tries again after a failure. */
  async sweep(): Promise<void> {
    const { transactions, replication, log } = this.#context
    if (replication.status().role !== "leader") return
    try {
      for (let hasMore = true; hasMore; )
        hasMore = (await transactions.run([SERVICES_LOCK], () => this.#decide())).result
    } catch (error) {
      log.debug("cannot remove the records of former members, will retry", { why: messageOf(error) })
      this.#schedule()
    }
  }

  /** Call after a removal. The records of the last service's members would keep an older node out. */
  async sweepAfterLast(): Promise<void> {
    if (this.#catalog().records("services").size === 0) await this.sweep()
  }

  close(): void {
    this.#unsubscribe()
    this.#timer.close()
  }

  #schedule(): void {
    if (this.#hasRecords) this.#timer.setUnlessPending(SWEEP_DELAY_MS)
  }

  /** The result is true if it changes anything. */
  #decide(): Decision<boolean> {
    const catalog = this.#catalog()
    const orphans = new Set(catalog.records("members").keys())
    this.#hasRecords = orphans.size + catalog.records("services").size > 0
    const ended = [...catalog.records("services").values()].filter((service) => {
      const standbys = standbysOf(catalog, service).map(({ endpoint }) => endpoint)
      const endpoints = [...selectedEndpoints(catalog, service, IN_FORCE), ...standbys]
      for (const { id } of endpoints) orphans.delete(memberId(service.id, id))
      return service.fromLabels && endpoints.length === 0
    })
    if (ended.length > 0)
      return { ...serviceRemoval(this.#context.store, ended.slice(0, ENDPOINTS_PER_CALL_MAX)), result: true }
    const operations = [...orphans].slice(0, ENDPOINTS_PER_CALL_MAX).map((id) => remove(recordKey("members", id)))
    if (operations.length > 0) return { ...NO_CHANGE, operations, result: true }
    const unwatched = catalog
      .records("members")
      .values()
      .filter(({ nodeId, result }) => result?.isPassing && !result.isStale && !catalog.alive.has(nodeId))
      .map(({ serviceId, endpointId, result }) => ({
        serviceId,
        endpointId,
        result: { ...result!, isStale: true as const },
      }))
    const marks = decideChanges(this.#context.store, unwatched.take(ENDPOINTS_PER_CALL_MAX).toArray())
    return { ...marks, result: marks.operations.length > 0 }
  }
}
