/**
 * Keeps the Raft configuration in line with the node records: a node that joined as a server is added as a learner,
 * promoted to voter once it keeps up, and removed when it has left the cluster. Only the leader acts, one change at a
 * time. Each step is computed from the present state (`membership-plan.ts`), so that a new leader continues where the
 * previous leader stopped.
 */
import { type Clock, sleep } from "../../base/clock.ts"
import { keepOnly } from "../../base/collections.ts"
import { asOvlError, OvlError } from "../../base/errors.ts"
import { MEMBER_CHANGE_WAIT_MS } from "../limits.ts"
import type { Log } from "../../base/log.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import type { Store } from "../../store/store.ts"
import type { Replication, ReplicationStatus } from "../../store/replication.ts"
import { put, readRecord, readVersioned } from "../records.ts"
import { keepsUp, type MemberStep, nextStep } from "./membership-plan.ts"
import { nodeName } from "../nodes/nodes.ts"
import { serverRecords } from "../nodes/node-records.ts"
import { recordKey, recordsPrefix } from "../../model/resources.ts"

/**
 * How often the leader compares the Raft configuration with the node records. The interval doubles after each failure,
 * up to MEMBERS_RETRY_MAX_MS.
 */
const MEMBERS_CHECK_MS = 250
const MEMBERS_RETRY_MAX_MS = 1_000

export interface MembershipControllerOptions {
  store: Store
  replication: Replication
  clock: Clock
  log: Log
  /** `LocalCluster.removeNode`, which the controller calls to finish a removal that was interrupted. */
  removeNode(params: { id: string; leave: boolean }): Promise<unknown>
  /** `LocalCluster.demoteNode`, which the controller calls to finish a demotion that was interrupted. */
  demoteNode(params: { id: string }): Promise<unknown>
}

/** Adds, promotes and removes Raft servers. It runs on every server, but acts only while that server is the leader. */
export class MembershipController {
  readonly #unlisten: () => void
  /** The monotonic time since which each learner has kept up without interruption, as observed by this leader. */
  readonly #keptUpSince = new Map<string, number>()
  /**
   * The monotonic time at which a server was first found to be removed from Raft while it still had its node record.
   */
  readonly #leftRaftSince = new Map<string, number>()
  #cancel = () => {}
  #busy = false
  #closed = false
  #failures = 0
  #loggedFailure = ""

  constructor(private readonly options: MembershipControllerOptions) {
    // After a failure the next attempt waits for its pause, however often the status changes.
    this.#unlisten = options.replication.onChange(() => {
      if (this.#failures === 0) this.#runNextStep()
    })
    this.#runNextStep()
  }

  close(): void {
    this.#closed = true
    this.#unlisten()
    this.#cancel()
  }

  #runNextStep(): void {
    if (this.#closed || this.#busy) return
    this.#cancel()
    const step = this.#next()
    if (step === null) {
      this.#failures = 0
      this.#waitForChange()
      return
    }
    this.#busy = true
    this.#execute(step).then(
      () => this.#done(0),
      (thrown) => this.#failed(step, asOvlError(thrown)),
    )
  }

  #next(): MemberStep | null {
    const status = this.options.replication.status()
    if (status.role !== "leader" || status.failure !== null) {
      this.#keptUpSince.clear()
      return null
    }
    const now = this.options.clock.monotonic()
    this.#updateKeptUpSince(status, now)
    return nextStep(status, serverRecords(this.options.store), (id) => now - (this.#keptUpSince.get(id) ?? now))
  }

  #updateKeptUpSince({ members }: ReplicationStatus, now: number): void {
    const keepingUp = new Set(members.filter((each) => !each.voter && keepsUp(each)).map(({ nodeId }) => nodeId))
    keepOnly(this.#keptUpSince, keepingUp)
    for (const id of keepingUp) this.#keptUpSince.getOrInsert(id, now)
  }

  /**
   * Schedules the next check. With several servers it polls, because their progress causes no event. A single server
   * runs no timer, and watches the node records instead.
   */
  #waitForChange(): void {
    const { store, replication } = this.options
    const { members, failure } = replication.status()
    if (members.length > 1 || failure !== null) return this.#schedule(MEMBERS_CHECK_MS)
    const wake = () => {
      watch.close()
      this.#schedule(0)
    }
    const watch = store.watch(recordsPrefix("nodes"), store.revision, wake, wake)
    this.#cancel = () => watch.close()
  }

  async #execute(step: MemberStep): Promise<void> {
    const { replication, store, log } = this.options
    const node = nodeName(store, step.nodeId)
    if (step.type === "add") {
      if (await this.#add(step.nodeId)) log.info("added a server as learner", { node })
    } else if (step.type === "promote") {
      await replication.promote(step.nodeId)
      log.info("promoted a server to voter", { node })
    } else if (step.type === "remove") {
      await replication.remove(step.nodeId)
      log.info("removed a server from Raft", { node })
    } else {
      await this.#record(step.nodeId, step.voter)
    }
  }

  /**
   * Adds a server as a learner. Returns false if Raft has removed that server before, and finishes its removal or its
   * demotion instead.
   */
  async #add(nodeId: string): Promise<boolean> {
    const { store, replication, demoteNode } = this.options
    const node = readRecord(store, "nodes", nodeId)
    if (node?.demoting) return demoteNode({ id: nodeId }).then(() => false)
    try {
      await replication.addLearner(nodeId, node?.demotions)
      this.#leftRaftSince.delete(nodeId)
      return true
    } catch (thrown) {
      if (!(thrown instanceof OvlError) || thrown.code !== "member_removed") throw thrown
      await this.#finishRemoval(nodeId)
      return false
    }
  }

  /**
   * Removes the node of a server that Raft has removed, if its record still exists after MEMBER_CHANGE_WAIT_MS. The
   * record normally goes within a moment; if it does not, the removal was interrupted.
   */
  async #finishRemoval(nodeId: string): Promise<void> {
    const { clock, removeNode } = this.options
    const now = clock.monotonic()
    const since = this.#leftRaftSince.getOrInsert(nodeId, now)
    if (now - since < MEMBER_CHANGE_WAIT_MS) {
      await sleep(clock, MEMBERS_CHECK_MS)
      return
    }
    await removeNode({ id: nodeId, leave: false })
    this.#leftRaftSince.delete(nodeId)
  }

  /**
   * Writes `voter` into a node's record. Does nothing if the record changes meanwhile, because the next step is
   * computed from the new record.
   */
  async #record(nodeId: string, voter: boolean): Promise<void> {
    const { store } = this.options
    const key = recordKey("nodes", nodeId)
    const { value, unchanged } = readVersioned<NodeRecord>(store, key)
    if (value?.state !== "member") return
    await store.transact({ compare: [unchanged], operations: [put(key, { ...value, voter })] })
  }

  #failed(step: MemberStep, error: OvlError): void {
    const { log, store } = this.options
    const what = `${step.type} ${step.nodeId} ${error.code}`
    const pauseMs = Math.min(MEMBERS_CHECK_MS * 2 ** this.#failures, MEMBERS_RETRY_MAX_MS)
    this.#failures++
    if (what !== this.#loggedFailure)
      log.warn("cannot change the Raft configuration yet, will retry", {
        step: step.type,
        node: nodeName(store, step.nodeId),
        why: error.message,
      })
    this.#loggedFailure = what
    this.#done(pauseMs)
  }

  #done(pauseMs: number): void {
    this.#busy = false
    if (pauseMs === 0) {
      this.#failures = 0
      this.#loggedFailure = ""
    }
    this.#schedule(pauseMs)
  }

  #schedule(afterMs: number): void {
    if (this.#closed) return
    this.#cancel = this.options.clock.after(afterMs, () => this.#runNextStep())
  }
}
