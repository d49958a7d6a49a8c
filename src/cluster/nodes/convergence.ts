/**
 * Tracks which revision each node has programmed into its kernel. An attach waits until all nodes with the network have
 * reached its revision, so that the first packet arrives. The state is only in memory: nodes report again after a
 * restart, and each server repeats the reports that it received to a new leader.
 */
import type { Clock } from "../../base/clock.ts"
import { addToGroup, deleteFromGroup } from "../../base/collections.ts"
import { OvlError } from "../../base/errors.ts"
import { DECISION_QUEUE_MAX_CALLS } from "../limits.ts"
import type { Change, ChangeBatch } from "../../model/cluster-state.ts"

interface Waiter {
  revision: number
  /** The networks whose nodes are waited for, or null for all nodes. */
  networkIds: string[] | null
  /** Nodes that have not reported the revision yet. */
  missing: Set<string>
  settle: () => void
}

export class ConvergenceTracker {
  readonly #alive = new Set<string>()
  readonly #reported = new Map<string, number>()
  readonly #endpoints = new Map<string, { networkId: string; nodeId: string }>()
  /** The number of endpoints that each node has on each network, by network id and then node id. */
  readonly #nodesOf = new Map<string, Map<string, number>>()
  readonly #waitersFor = new Map<string, Set<Waiter>>()
  #waiting = 0

  constructor(private readonly clock: Clock) {}

  apply(batch: ChangeBatch): void {
    if (batch.snapshot) {
      this.#alive.clear()
      this.#endpoints.clear()
      this.#nodesOf.clear()
    }
    for (const change of batch.changes) this.#applyChange(change)
    if (batch.snapshot) for (const nodeId of [...this.#waitersFor.keys()]) this.#checkWaiters(nodeId)
  }

  report(nodeId: string, revision: number): void {
    if (revision <= (this.#reported.get(nodeId) ?? 0)) return
    this.#reported.set(nodeId, revision)
    this.#checkWaiters(nodeId)
  }

  /** Returns the last revision that each node has reported as programmed. */
  programmedRevisions(): [nodeId: string, revision: number][] {
    return [...this.#reported]
  }

  /**
   * Waits for all nodes that are alive, are not exempt and have one of the networks; null stands for all nodes.
   * Resolves with the ids of the nodes that have not programmed `revision` within `timeoutMs`. Errors: `cluster_busy`.
   */
  wait(
    networkIds: string[] | null,
    revision: number,
    timeoutMs: number,
    isExempt?: (nodeId: string) => boolean,
  ): Promise<string[]> {
    const nodeIds = new Set(networkIds?.flatMap((id) => [...(this.#nodesOf.get(id)?.keys() ?? [])]) ?? this.#alive)
    const waiter: Waiter = { revision, networkIds, missing: new Set(), settle: () => {} }
    for (const nodeId of nodeIds) if (!this.#done(nodeId, waiter) && !isExempt?.(nodeId)) waiter.missing.add(nodeId)
    if (waiter.missing.size === 0) return Promise.resolve([])
    if (this.#waiting >= DECISION_QUEUE_MAX_CALLS) return Promise.reject(tooManyWaiting())
    return new Promise((resolve) => {
      const cancel = this.clock.after(timeoutMs, () => waiter.settle())
      waiter.settle = () => {
        cancel()
        this.#waiting--
        for (const nodeId of waiter.missing) deleteFromGroup(this.#waitersFor, nodeId, waiter)
        resolve([...waiter.missing])
      }
      this.#waiting++
      for (const nodeId of waiter.missing) addToGroup(this.#waitersFor, nodeId, waiter)
    })
  }

  /** Whether the node has programmed the revision, failed, or has no endpoint on the networks any more. */
  #done(nodeId: string, waiter: Waiter): boolean {
    if ((this.#reported.get(nodeId) ?? 0) >= waiter.revision || !this.#alive.has(nodeId)) return true
    return waiter.networkIds?.every((id) => !this.#nodesOf.get(id)?.has(nodeId)) ?? false
  }

  #checkWaiters(nodeId: string): void {
    for (const waiter of [...(this.#waitersFor.get(nodeId) ?? [])]) {
      if (!this.#done(nodeId, waiter)) continue
      waiter.missing.delete(nodeId)
      deleteFromGroup(this.#waitersFor, nodeId, waiter)
      if (waiter.missing.size === 0) waiter.settle()
    }
  }

  #applyChange(change: Change): void {
    if (change.type === "alive") {
      if (change.value) this.#alive.add(change.id)
      else this.#alive.delete(change.id)
      this.#checkWaiters(change.id)
    }
    if (change.type === "node" && change.value === null) this.#reported.delete(change.id)
    if (change.type !== "endpoint") return
    const before = this.#endpoints.get(change.id)
    if (before && !change.value) this.#removeEndpoint(change.id, before)
    if (!before && change.value) this.#addEndpoint(change.id, change.value)
  }

  /** Counts a new endpoint. An endpoint never changes its network or node, so updates of endpoints are ignored. */
  #addEndpoint(id: string, { networkId, nodeId }: { networkId: string; nodeId: string }): void {
    this.#endpoints.set(id, { networkId, nodeId })
    const counts = this.#nodesOf.getOrInsertComputed(networkId, () => new Map())
    counts.set(nodeId, (counts.get(nodeId) ?? 0) + 1)
  }

  #removeEndpoint(id: string, { networkId, nodeId }: { networkId: string; nodeId: string }): void {
    this.#endpoints.delete(id)
    const counts = this.#nodesOf.get(networkId)
    const left = (counts?.get(nodeId) ?? 0) - 1
    if (left > 0) counts?.set(nodeId, left)
    else counts?.delete(nodeId)
    if (counts?.size === 0) this.#nodesOf.delete(networkId)
    if (left <= 0) this.#checkWaiters(nodeId)
  }
}

function tooManyWaiting(): OvlError {
  return new OvlError("cluster_busy", "cannot wait for the other nodes: too many calls are waiting", {
    hint: "the change was made; the other nodes apply it shortly",
  })
}
