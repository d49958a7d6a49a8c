/** Takes changed services through their stages (`model/services/stages.ts`). Only the leader does; a new one continues. */
import { sleep } from "../../base/clock.ts"
import { messageOf } from "../../base/errors.ts"
import type { Catalog, ChangeBatch } from "../../model/catalog.ts"
import { recordKey } from "../../model/resources.ts"
import { selectedEndpoints } from "../../model/services/members.ts"
import { memberId, type ServiceRecord } from "../../model/services/service.ts"
import { checkTimeoutMs } from "../../model/services/settings.ts"
import { nextStage } from "../../model/services/stages.ts"
import type { Store } from "../../store/store.ts"
import type { ClusterContext } from "../context.ts"
import { FIRST_CHECKS_WAIT_MS } from "../limits.ts"
import type { ConvergenceTracker } from "../nodes/convergence.ts"
import { versionedRecord, writeRecord } from "../records.ts"
import { type Decision, NO_CHANGE } from "../transactions.ts"
import { locksOf } from "./services.ts"

/** For the requests that former members are serving. */
const LEAVING_MS = 3_000
/** For the result of a check that has taken all of its time. */
const REPORT_MS = 500
const POLL_MS = 10
const RETRY_MS = 500
/** A file may change a thousand services, and every node follows each commit. */
const STAGES_PER_COMMIT_MAX = 128

export class ServiceStager {
  readonly #context: ClusterContext
  readonly #convergence: ConvergenceTracker
  readonly #unsubscribe: () => void
  /** By the id of each service that has a stage to end. A task ends when its record is no longer the one here. */
  readonly #staged = new Map<string, ServiceRecord>()
  /** The records that have a task. */
  readonly #running = new Set<ServiceRecord>()
  /** Those of them whose stage may end. */
  readonly #ready = new Set<ServiceRecord>()

  constructor(context: ClusterContext, convergence: ConvergenceTracker) {
    this.#context = context
    this.#convergence = convergence
    this.#unsubscribe = context.replication.onChange(() => this.#startTasks())
  }

  /** Call with each batch of the catalog. */
  apply({ snapshot, changes }: ChangeBatch): void {
    if (snapshot) this.#staged.clear()
    for (const { type, id, value } of changes) {
      if (type !== "service") continue
      if (value?.previous ?? value?.leaving) this.#staged.set(id, value!)
      else this.#staged.delete(id)
    }
    this.#startTasks()
  }

  close(): void {
    this.#unsubscribe()
    this.#staged.clear()
  }

  #startTasks(): void {
    for (const service of this.#staged.values())
      if (!this.#running.has(service) && this.#isDue(service)) void this.#endStage(service)
  }

  #isDue(service: ServiceRecord): boolean {
    return this.#staged.get(service.id) === service && this.#context.replication.status().role === "leader"
  }

  async #endStage(service: ServiceRecord): Promise<void> {
    const { store, transactions, clock, log } = this.#context
    this.#running.add(service)
    // The batch that has the record is still being delivered.
    await sleep(clock, service.previous ? 0 : LEAVING_MS)
    while (this.#isDue(service)) {
      try {
        if (service.previous) await this.#awaitChecks(service)
        this.#ready.add(service)
        await transactions.run(locksOf(store, service.id), () => this.#decide(service))
        break
      } catch (error) {
        log.debug("cannot complete the change of a service, will retry", { why: messageOf(error) })
        await sleep(clock, RETRY_MS)
      }
    }
    this.#running.delete(service)
    this.#ready.delete(service)
  }

  /** With others that wait for the lock. Their own transactions then find nothing to do, or repeat what has failed. */
  #decide(service: ServiceRecord): Decision<null> {
    if (!this.#isDue(service)) return NO_CHANGE
    const others = this.#ready.values().filter((each) => each !== service && this.#isDue(each))
    const services = [service, ...others.take(STAGES_PER_COMMIT_MAX - 1)]
    const decisions = services.map((each) => decideNextStage(this.#context.store, each))
    const [compare, operations] = [
      decisions.flatMap((each) => each.compare),
      decisions.flatMap((each) => each.operations),
    ]
    return { compare, operations, result: null }
  }

  /** The nodes first: they store the labels of containers that the new selector names. */
  async #awaitChecks(service: ServiceRecord): Promise<void> {
    const { catalog, clock } = this.#context
    const waitMs = Math.max(checkTimeoutMs(service) + REPORT_MS, FIRST_CHECKS_WAIT_MS)
    const deadline = clock.monotonic() + waitMs
    await this.#convergence.wait([service.networkId], catalog().revision, waitMs)
    while (this.#isDue(service) && !isChecked(catalog(), service) && clock.monotonic() < deadline)
      await sleep(clock, POLL_MS)
  }
}

function isChecked(catalog: Catalog, service: ServiceRecord): boolean {
  return selectedEndpoints(catalog, service).every(({ id, nodeId }) => {
    const { result } = catalog.records("members").get(memberId(service.id, id)) ?? {}
    return !catalog.alive.has(nodeId) || result?.next?.change === service.updated
  })
}

function decideNextStage(store: Store, service: ServiceRecord): Decision<null> {
  const { value, modRevision } = versionedRecord(store, "services", service.id)
  if (!Bun.deepEquals(value, service)) return { ...NO_CHANGE, result: null }
  const compare = [{ key: recordKey("services", service.id), modRevision }]
  return { compare, operations: writeRecord("services", nextStage(service), service), result: null }
}
