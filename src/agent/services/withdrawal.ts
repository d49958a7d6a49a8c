/** Makes all nodes stop sending new connections to service members of this node that are paused or about to end. */
import { sleep, waitAtMost } from "../../base/clock.ts"
import { messageOf } from "../../base/errors.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { kindOf } from "../../model/endpoints/endpoint-kind.ts"
import {
  CONTAINER_PAUSED,
  CONTAINER_STOPPING,
  GOING_DOWN,
  WORKLOAD_PAUSED,
  WORKLOAD_STOPPING,
} from "../../model/services/members.ts"
import type { AgentContext } from "../components.ts"
import type { HealthAnswers } from "./health-answers.ts"
import type { HealthChange, MemberChecks, Withdrawal } from "./member-checks.ts"

/** The longest wait of a node that goes down. Even without a server, the other nodes have polled it twice by then. */
const NODE_WAIT_MAX_MS = 2_750
/** The longest wait of a workload. With LAST_REQUESTS_MS it stays below the 2 s that the manual promises. */
const WORKLOAD_WAIT_MAX_MS = 1_500
/** The time in which a program can answer the connections that reached it just before its withdrawal. */
const LAST_REQUESTS_MS = 250
/** If no server has confirmed a withdrawal after this time, the other nodes get it directly. */
const ANNOUNCE_AFTER_MS = 500
/** An announcement reaches only the nodes that have polled this one, and a new member's first poll may still come. */
const ANNOUNCE_EVERY_MS = 250
/** A node or a container that still runs this long after its withdrawal has not stopped after all. */
const WITHDRAWN_MAX_MS = 60_000

export interface MemberWithdrawalsOptions extends Pick<AgentContext, "nodeId" | "clusterState" | "clock" | "log"> {
  cluster: Pick<AgentContext["cluster"], "awaitChange">
  memberChecks: Pick<MemberChecks, "withdraw" | "recheck">
  answers: Pick<HealthAnswers, "announce">
  isWorkloadPaused: (endpoint: EndpointRecord) => boolean
}

/** No method of this class rejects: a member must be stoppable whatever the cluster's state. */
export class MemberWithdrawals {
  /** The withdrawals with a time limit, by the id of the node or container. `cancel` stops the timer. */
  readonly #expiring = new Map<string, { end: () => void; cancel: () => void }>()
  #pausedContainers: ReadonlySet<string> = new Set()

  constructor(private readonly deps: MemberWithdrawalsOptions) {}

  /** Withdraws all members of this node, and waits a limited time for the other nodes to follow. */
  async withdrawNode(): Promise<void> {
    const { nodeId, clusterState, memberChecks } = this.deps
    if (!clusterState.nodes.values().some(({ id, state }) => id !== nodeId && state === "member")) return
    const withdrawal = memberChecks.withdraw(clusterState.endpointsOfNode(nodeId), { output: GOING_DOWN })
    this.#expireLater(nodeId, withdrawal)
    await this.#propagate(withdrawal, NODE_WAIT_MAX_MS)
  }

  /**
   * Withdraws a workload's endpoints, and resolves when its command may get the stop signal. The caller must call the
   * resulting function, which ends the withdrawal.
   */
  async withdrawWorkload(endpoints: readonly EndpointRecord[]): Promise<() => void> {
    const withdrawal = this.deps.memberChecks.withdraw(endpoints, { output: WORKLOAD_STOPPING })
    await this.#propagate(withdrawal, WORKLOAD_WAIT_MAX_MS)
    if (withdrawal.services.length > 0) await sleep(this.deps.clock, LAST_REQUESTS_MS)
    return withdrawal.end
  }

  /**
   * Withdraws a container that is being stopped. The container stays a last resort, because Compose signals all
   * replicas at once, and a program may serve on until it is killed.
   */
  containerStopping(containerId: string): void {
    const { nodeId, clusterState, memberChecks } = this.deps
    const endpoints = clusterState.endpointsOfNode(nodeId).filter(({ owner }) => owner?.id === containerId)
    if (endpoints.length === 0) return
    const withdrawal = memberChecks.withdraw(endpoints, { output: CONTAINER_STOPPING, isLastResort: true })
    this.#expireLater(containerId, withdrawal)
    void this.#propagate(withdrawal, WORKLOAD_WAIT_MAX_MS)
  }

  containerStarted(containerId: string): void {
    this.#expire(containerId)
  }

  /** Returns the output for a member whose workload or container is paused, or null. */
  whyPaused(endpoint: EndpointRecord): string | null {
    if (this.#pausedContainers.has(containerIdOf(endpoint))) return CONTAINER_PAUSED
    return kindOf(endpoint) === "workload" && this.deps.isWorkloadPaused(endpoint) ? WORKLOAD_PAUSED : null
  }

  /** Call after the endpoints' program was paused or unpaused. Waits a limited time for the other nodes to follow. */
  pauseChanged(endpoints: readonly EndpointRecord[]): Promise<void> {
    return this.#propagate(this.deps.memberChecks.recheck(endpoints), WORKLOAD_WAIT_MAX_MS)
  }

  setPausedContainers(ids: ReadonlySet<string>): void {
    const { nodeId, clusterState } = this.deps
    const changed = ids.symmetricDifference(this.#pausedContainers)
    if (changed.size === 0) return
    this.#pausedContainers = new Set(ids)
    void this.pauseChanged(clusterState.endpointsOfNode(nodeId).filter((each) => changed.has(containerIdOf(each))))
  }

  close(): void {
    for (const { cancel } of this.#expiring.values()) cancel()
  }

  #expireLater(id: string, { end }: Withdrawal): void {
    this.#expire(id)
    this.#expiring.set(id, { end, cancel: this.deps.clock.after(WITHDRAWN_MAX_MS, () => this.#expire(id)) })
  }

  #expire(id: string): void {
    const withdrawal = this.#expiring.get(id)
    this.#expiring.delete(id)
    withdrawal?.cancel()
    withdrawal?.end()
  }

  /** Resolves when all nodes have the change in their kernels, or after `maxMs`. */
  async #propagate(change: HealthChange, maxMs: number): Promise<void> {
    const { answers, clock, log } = this.deps
    if (change.services.length === 0) return
    const deadline = clock.monotonic() + maxMs
    const remainingMs = () => Math.max(0, deadline - clock.monotonic())
    const isConfirmed = this.#confirm(change, maxMs).catch((error) => {
      log.info("no server confirms the withdrawal of members", { why: messageOf(error) })
      return false
    })
    if (await waitAtMost(clock, ANNOUNCE_AFTER_MS, isConfirmed)) return
    while (remainingMs() > 0) {
      // A node that goes down waits long enough to be polled.
      if (maxMs < NODE_WAIT_MAX_MS) answers.announce()
      const pause = sleep(clock, Math.min(ANNOUNCE_EVERY_MS, remainingMs()))
      if (await Promise.race([isConfirmed, pause])) return
      await pause
    }
  }

  async #confirm({ services, report }: HealthChange, timeoutMs: number): Promise<boolean> {
    const { nodeId, clusterState, cluster } = this.deps
    const revision = await report()
    // A node that is limited to tenants is not allowed to call `awaitChange`.
    if (clusterState.nodes.get(nodeId)?.tenants) return false
    const isPublished = services.some(({ publish }) => publish.length > 0)
    const networkIds = isPublished ? null : [...new Set(services.map(({ networkId }) => networkId))]
    const { lagging } = await cluster.awaitChange({ networkIds, serviceIds: [], revision, timeoutMs })
    return lagging.length === 0
  }
}

/** Returns the id of the endpoint's container, or "". For `attach --container`, the owner's `id` is only a name. */
function containerIdOf({ owner }: EndpointRecord): string {
  return owner?.containerId ?? owner?.id ?? ""
}
