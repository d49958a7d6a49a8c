/**
 * Switches changed services to their new members: waits for their first checks, then lets the former members finish
 * their requests (`model/services/stages.ts`). Only the leader does so, and a new leader continues the work.
 */
import { sleep } from "../../base/clock.ts"
import { messageOf } from "../../base/errors.ts"
import type { ClusterState, ChangeBatch } from "../../model/cluster-state.ts"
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

/** How long a service keeps its former members after a change, so that they can finish the requests in progress. */
const LEAVING_MS = 3_000
/** The extra time for a node to report the result of a check that has run until its timeout. */
const REPORT_MS = 500
const POLL_MS = 10
const RETRY_MS = 500
/**
 * The limit on services that one commit advances in their switch to new members. Services share commits, because a file
 * may change a thousand services and every node must apply each commit.
 */
const STAGES_PER_COMMIT_MAX = 128

export class ServiceStager {
  readonly #unsubscribe: () => void
  /**
   * The services that are in a stage of switching to new members, by id. The task that ends a service's stage stops
   * when the service's record is replaced in this map.
   */
  readonly #staged = new Map<string, ServiceRecord>()
  /** The service records for which `#endStage` is running. */
  readonly #running = new Set<ServiceRecord>()
  /** The service records in `#running` whose stage of switching to new members may end now. */
  readonly #ready = new Set<ServiceRecord>()

  constructor(
    private readonly context: ClusterContext,
    private readonly convergence: ConvergenceTracker,
  ) {
    this.#unsubscribe = context.replication.onChange(() => this.#startTasks())
  }

  /**
   * Starts a task for each service that is switching to new members, which waits and then commits the next step of the
   * switch. Call it with each batch of changes to the cluster state.
   */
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
    return this.#staged.get(service.id) === service && this.context.replication.status().role === "leader"
  }

  async #endStage(service: ServiceRecord): Promise<void> {
    const { store, transactions, clock, log } = this.context
    this.#running.add(service)
    // The sleep happens even if it is only 0 ms, because the batch of changes with this service's record is still being
    // delivered.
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

  /**
   * Decides the next step in this service's switch to new members, and in that of other ready services that wait for
   * the lock. The transactions of these other services then find nothing to do, or repeat what has failed.
   */
  #decide(service: ServiceRecord): Decision<null> {
    if (!this.#isDue(service)) return NO_CHANGE
    const others = this.#ready.values().filter((each) => each !== service && this.#isDue(each))
    const services = [service, ...others.take(STAGES_PER_COMMIT_MAX - 1)]
    const decisions = services.map((each) => decideNextStage(this.context.store, each))
    const compare = decisions.flatMap((each) => each.compare)
    const operations = decisions.flatMap((each) => each.operations)
    return { compare, operations, result: null }
  }

  /**
   * Waits for the first check results of a changed service's new members. It waits for the nodes first, because they
   * must store the labels of the containers that the new selector names.
   */
  async #awaitChecks(service: ServiceRecord): Promise<void> {
    const { clusterState, clock } = this.context
    const waitMs = Math.max(checkTimeoutMs(service) + REPORT_MS, FIRST_CHECKS_WAIT_MS)
    const deadline = clock.monotonic() + waitMs
    await this.convergence.wait([service.networkId], clusterState().revision, waitMs)
    while (this.#isDue(service) && !isChecked(clusterState(), service) && clock.monotonic() < deadline)
      await sleep(clock, POLL_MS)
  }
}

function isChecked(clusterState: ClusterState, service: ServiceRecord): boolean {
  return selectedEndpoints(clusterState, service).every(({ id, nodeId }) => {
    const { result } = clusterState.records("members").get(memberId(service.id, id)) ?? {}
    return !clusterState.alive.has(nodeId) || result?.next?.change === service.updated
  })
}

function decideNextStage(store: Store, service: ServiceRecord): Decision<null> {
  const { value, unchanged } = versionedRecord(store, "services", service.id)
  if (!Bun.deepEquals(value, service)) return NO_CHANGE
  return { compare: [unchanged], operations: writeRecord("services", nextStage(service), service), result: null }
}
