/**
 * Invalidates Consul sessions of nodes that fail, leave or are removed, except sessions without the node's health
 * check. Only the leader does it. A new leader checks all sessions, as its predecessor may have been interrupted.
 * The leader also ends the sessions that the workloads of a removed network have created.
 */
import type { Clock } from "../../base/clock.ts"
import { asOvlError } from "../../base/errors.ts"
import { LEASE_RETRY_MS } from "../../base/limits.ts"
import type { Log } from "../../base/log.ts"
import type { ChangeBatch } from "../../model/cluster-state.ts"
import type { Store } from "../../store/store.ts"
import type { Replication } from "../../store/replication.ts"
import { recordByIndex } from "../records.ts"
import { aliveKey, nodeNameKey } from "../../model/store/keys.ts"
import { sessionIdPrefix } from "../../model/networks/consul-access.ts"

export interface SessionInvalidatorOptions {
  store: Store
  replication: Replication
  clock: Clock
  log: Log
}

export class SessionInvalidator {
  /** The nodes' names by id. Consul sessions refer to their node by name, and a removed node has no record any more. */
  readonly #names = new Map<string, string>()
  readonly #alive = new Set<string>()
  readonly #unsubscribe: () => void
  #isLeader = false
  #cancelRetry = () => {}

  constructor(private readonly options: SessionInvalidatorOptions) {
    this.#unsubscribe = options.replication.onChange(() => this.#roleChanged())
    this.#roleChanged()
  }

  /** Invalidates the sessions of the nodes that have failed. Call it with each batch of the cluster state, in order. */
  apply(batch: ChangeBatch): void {
    // A snapshot does not name the nodes that have failed since the last batch, so they are found by comparison.
    const missing = batch.snapshot ? new Set(this.#alive) : new Set<string>()
    if (batch.snapshot) this.#alive.clear()
    for (const { type, id, value } of batch.changes) {
      if (type === "node" && value) this.#names.set(id, value.name)
      if (type === "alive" && value) {
        this.#alive.add(id)
        missing.delete(id)
      }
      if ((type === "alive" || type === "node") && value === null) this.#nodeFailed(id)
      if (type === "node" && value === null) this.#names.delete(id)
      if (type === "network" && value === null && this.#isLeader) void this.#networkRemoved(id)
    }
    for (const id of missing) this.#nodeFailed(id)
  }

  close(): void {
    this.#unsubscribe()
    this.#cancelRetry()
    this.#isLeader = false
  }

  #nodeFailed(nodeId: string): void {
    this.#alive.delete(nodeId)
    const name = this.#names.get(nodeId)
    if (name !== undefined && this.#isLeader) this.#invalidate(name)
  }

  async #networkRemoved(networkId: string): Promise<void> {
    const { store, log } = this.options
    try {
      await Promise.all(store.sessionsWithPrefix(sessionIdPrefix(networkId)).map(({ id }) => store.destroySession(id)))
    } catch (error) {
      log.warn("cannot end the sessions of a removed network", { network: networkId, why: asOvlError(error).message })
    }
  }

  #roleChanged(): void {
    const isLeader = this.options.replication.status().role === "leader"
    const becameLeader = isLeader && !this.#isLeader
    this.#isLeader = isLeader
    if (becameLeader) this.#invalidateAbsent()
  }

  /** Waits for everything that was committed before, then invalidates the sessions of all nodes that are not alive. */
  #invalidateAbsent(): void {
    const { store, clock, log } = this.options
    this.#cancelRetry()
    store.barrier().then(
      () => {
        for (const name of this.#isLeader ? this.#absentSessionNodes() : []) this.#invalidate(name)
      },
      (error) => {
        if (!this.#isLeader) return
        log.debug("cannot check sessions of failed nodes yet, will retry", { why: asOvlError(error).message })
        this.#cancelRetry = clock.after(LEASE_RETRY_MS, () => this.#invalidateAbsent())
      },
    )
  }

  /** Returns the names of nodes that have sessions but are not alive, or are no longer in the cluster. */
  #absentSessionNodes(): string[] {
    const { store } = this.options
    return [...new Set(store.sessions().map(({ node }) => node))].filter((name) => {
      const node = recordByIndex(store, "nodes", nodeNameKey(name))
      return node?.state !== "member" || !store.get(aliveKey(node.id))
    })
  }

  #invalidate(name: string): void {
    this.options.store.invalidateNode(name).catch((error) => {
      this.options.log.warn("cannot invalidate the sessions of a node", { node: name, why: asOvlError(error).message })
    })
  }
}
