/**
 * Detects machines that run with a copy of a node's data, such as a cloned disk. Each start of a daemon has a random
 * instance id, which it announces with every heartbeat. While one instance sends heartbeats, another one is refused,
 * unless it is the same machine's restarted daemon. In memory at the leader; a new leader learns the instances within
 * seconds.
 */
import { type Clock, Timer } from "../../base/clock.ts"
import { OvlError } from "../../base/errors.ts"
import { NODE_LEASE_TTL_MS } from "../limits.ts"
import type { ClusterContext } from "../context.ts"
import { aliveKey } from "../../model/keys.ts"
import type { Params } from "../rpc/methods.ts"
import { memberRecord } from "./nodes.ts"

/** A little more than the interval between two heartbeats: an instance that is alive sends one within this time. */
export const INSTANCE_WAIT_MS = 3_500

type Announcement = Params<"announceNode">

/** What the store says about the node, and the Raft term. */
interface NodeState {
  name: string
  address: string
  /** It holds its lease. */
  isAlive: boolean
  term: number
}

/** As `NodeInstances.admit`. Errors also: node_not_found, not_member. */
export async function admitInstance(
  { store, replication }: ClusterContext,
  instances: NodeInstances,
  announcement: Announcement,
): Promise<void> {
  const node = memberRecord(store, announcement.nodeId)
  const isAlive = store.get(aliveKey(node.id)) !== undefined
  const { term } = replication.status()
  await instances.admit(announcement, { name: node.name, address: node.address, isAlive, term })
}
interface Known {
  current: Announcement
  lastHeartbeatAt: number
  /**
   * The instance that `current` replaced as its restarted daemon. If it sends another heartbeat, it was not a restart.
   */
  replaced: string | null
  /**
   * Two instances with the same address and boot id were alive at the same time: a new instance is no longer assumed to
   * be a restart.
   */
  isContested: boolean
}

export class NodeInstances {
  readonly #clock: Clock
  readonly #known = new Map<string, Known>()
  /** Called when an instance of the node is accepted or sends a heartbeat. */
  readonly #waiters = new Map<string, Set<(hasWaited: boolean) => void>>()
  #term = 0
  constructor(clock: Clock) {
    this.#clock = clock
  }

  /**
   * Resolves when the instance may act as the node: at once, or after INSTANCE_WAIT_MS where another instance may be
   * alive. Errors: `node_running_elsewhere` (conflict).
   */
  async admit(announcement: Announcement, record: NodeState): Promise<void> {
    if (this.admitAtOnce(announcement, record)) return
    const other = await this.#otherInstance(announcement)
    if (other) throw runningElsewhere(record.name, other, announcement)
    this.#accept(announcement, {}, true)
  }

  /** As `admit`, where that does not have to wait. False otherwise. */
  admitAtOnce(announcement: Announcement, record: Omit<NodeState, "name">): boolean {
    // State from an earlier term as leader is outdated.
    if (record.term !== this.#term) this.#known.clear()
    this.#term = record.term
    const state = this.#stateAfter(announcement, record)
    if (state) this.#accept(announcement, state)
    return state !== null
  }

  /** Null where another instance may be alive. */
  #stateAfter(announcement: Announcement, record: Omit<NodeState, "name">): Partial<Known> | null {
    const known = this.#known.get(announcement.nodeId)
    if (known?.current.instance === announcement.instance) return known
    if (known?.replaced === announcement.instance) return { isContested: true }
    if (known === undefined || this.#clock.monotonic() - known.lastHeartbeatAt >= NODE_LEASE_TTL_MS)
      return !record.isAlive || announcement.address === record.address ? {} : null
    return !known.isContested && isSameMachine(known.current, announcement)
      ? { replaced: known.current.instance }
      : null
  }

  #accept(current: Announcement, state: Partial<Known> = {}, hasWaited = false): void {
    const { replaced = null, isContested = false } = state
    this.#known.set(current.nodeId, { current, lastHeartbeatAt: this.#clock.monotonic(), replaced, isContested })
    for (const notify of [...(this.#waiters.get(current.nodeId) ?? [])]) notify(hasWaited)
  }

  /** Waits for INSTANCE_WAIT_MS for a heartbeat of another instance of the node; null: there was none. */
  #otherInstance({ nodeId, instance }: Announcement): Promise<Announcement | null> {
    return new Promise((resolve) => {
      const waiters = this.#waiters.get(nodeId) ?? new Set()
      this.#waiters.set(nodeId, waiters)
      const finish = (other: Announcement | null) => {
        timer.close()
        waiters.delete(notify)
        if (waiters.size === 0) this.#waiters.delete(nodeId)
        resolve(other)
      }
      const notify = (hasWaited: boolean) => {
        const current = this.#known.get(nodeId)?.current
        if (!current || current.instance === instance) return
        if (!hasWaited) return finish(current)
        // That one may have ended while it waited: only its next heartbeat shows that it is alive.
        timer.set(INSTANCE_WAIT_MS)
      }
      const timer = new Timer(this.#clock, () => finish(null))
      timer.set(INSTANCE_WAIT_MS)
      waiters.add(notify)
    })
  }
}

function isSameMachine(a: Announcement, b: Announcement): boolean {
  return a.address === b.address && a.bootId === b.bootId
}

export function runningElsewhere(
  name: string,
  other: Pick<Announcement, "address">,
  refused: Pick<Announcement, "address">,
): OvlError {
  const why = `runs at ${other.address}; the machine at ${refused.address} has a copy of its data`
  return new OvlError("node_running_elsewhere", `node ${name}: ${why}`, {
    hint: "on the copy, delete the data with ovl down --all, then join with a new token: ovl token create",
  })
}
