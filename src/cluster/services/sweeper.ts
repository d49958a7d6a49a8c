/**
 * Removes what has lost its reason to exist: the record of an endpoint that is no member any more, and a service from
 * labels that has no members. Nothing reads such records meanwhile. One endpoint may have thousands of them, so they
 * cannot be part of its removal. Also marks the passing results of failed nodes as stale. Only the leader sweeps.
 */
import { Timer } from "../../base/clock.ts"
import { messageOf } from "../../base/errors.ts"
import { ENDPOINTS_PER_CALL_MAX } from "../../base/limits.ts"
import { forEachInSlices } from "../../linux/slices.ts"
import type { Catalog, ChangeBatch } from "../../model/catalog.ts"
import { type Identified, recordKey } from "../../model/resources.ts"
import { selectedEndpoints, selectorOf, selects } from "../../model/services/members.ts"
import type { MemberRecord, ServiceRecord } from "../../model/services/service.ts"
import { STAGES } from "../../model/services/stages.ts"
import type { ClusterContext } from "../context.ts"
import type { Changes } from "../endpoints/removal.ts"
import { remove } from "../records.ts"
import { NO_CHANGE, SERVICES_LOCK } from "../transactions.ts"
import { decideChanges } from "./members.ts"
import { serviceRemoval } from "./services.ts"

/** A sweep reads all services, so the changes of this time share one. */
const SWEEP_DELAY_MS = 1_000
const SWEEP_LOCK = "service-sweep"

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
      await transactions.runExclusive(SWEEP_LOCK, async () => {
        // The end of a service leaves the records of its members, and may end a service that selects it.
        for (let hasMore = true; hasMore; ) hasMore = await this.#sweepOnce()
      })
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

  /** True if it has changed anything. */
  async #sweepOnce(): Promise<boolean> {
    const { store } = this.#context
    const [services, members] = [() => this.#catalog().records("services"), () => this.#catalog().records("members")]
    this.#hasRecords = members().size + services().size > 0
    const found = [
      await this.#changeEach(services, hasEnded, (ended) => serviceRemoval(store, ended)),
      await this.#changeEach(members, isOrphan, (orphans) => ({
        compare: [],
        operations: orphans.map(({ id }) => remove(recordKey("members", id))),
      })),
      await this.#changeEach(members, isUnwatched, (unwatched) => decideChanges(store, unwatched.map(markedStale))),
    ]
    return found.includes(true)
  }

  /** Reads the records once, in slices. Each transaction checks its own again. True if one has changed anything. */
  async #changeEach<T extends Identified>(
    records: () => ReadonlyMap<string, T>,
    isDue: (catalog: Catalog, record: T) => boolean,
    change: (due: T[]) => Changes,
  ): Promise<boolean> {
    const [catalog, ids]: [Catalog, string[]] = [this.#catalog(), []]
    await forEachInSlices([...records().values()], (record) => isDue(catalog, record) && ids.push(record.id))
    let hasChanged = false
    for (let at = 0; at < ids.length; at += ENDPOINTS_PER_CALL_MAX) {
      const { result } = await this.#context.transactions.run([SERVICES_LOCK], () => {
        const present = records()
        const some = ids.slice(at, at + ENDPOINTS_PER_CALL_MAX).flatMap((id) => present.get(id) ?? [])
        const due = some.filter((record) => isDue(catalog, record))
        const changes = due.length > 0 ? change(due) : NO_CHANGE
        return { ...changes, result: changes.operations.length > 0 }
      })
      hasChanged ||= result
    }
    return hasChanged
  }
}

function hasEnded(catalog: Catalog, service: ServiceRecord): boolean {
  return service.fromLabels === true && STAGES.every((stage) => selectedEndpoints(catalog, service, stage).length === 0)
}

function isOrphan(catalog: Catalog, { serviceId, endpointId }: MemberRecord): boolean {
  const [service, endpoint] = [catalog.records("services").get(serviceId), catalog.endpoints.get(endpointId)]
  return !service || !endpoint || !STAGES.some((stage) => selects(selectorOf(catalog, service, stage), endpoint))
}

function isUnwatched({ alive }: Catalog, { nodeId, result }: MemberRecord): boolean {
  return result?.isPassing === true && !result.isStale && !alive.has(nodeId)
}

function markedStale({ serviceId, endpointId, result }: MemberRecord) {
  return { serviceId, endpointId, result: { ...result!, isStale: true as const } }
}
