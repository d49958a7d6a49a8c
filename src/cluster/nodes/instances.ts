/**
 * Detects machines that run with a copy of a node's data, such as a cloned disk. Each start of a daemon has a random
 * instance id, which the daemon announces with every heartbeat. While one instance sends heartbeats, another instance
 * is refused, unless it is the same machine's restarted daemon. The state is in the leader's memory; a new leader
 * learns the instances within seconds.
 */
import { type Clock, Timer } from "../../base/clock.ts"
import { addToGroup, deleteFromGroup } from "../../base/collections.ts"
import { OvlError } from "../../base/errors.ts"
import { NODE_LEASE_TTL_MS } from "../limits.ts"
import type { ClusterContext } from "../context.ts"
import { aliveKey } from "../../model/store/keys.ts"
import type { Params } from "../rpc/methods.ts"
import { nodeInCluster } from "./nodes.ts"

/**
 * How long a new instance waits for a heartbeat of another instance. It is a little more than the heartbeat interval.
 */
export const INSTANCE_WAIT_MS = 3_500

type Announcement = Params<"announceNode">

/** The node's facts from the store, and the current Raft term. */
interface NodeState {
  name: string
  address: string
  /** Whether the node holds its lease. */
  isAlive: boolean
  term: number
}

/**
 * Calls `NodeInstances.admit` with the node's stored state. Errors: node_running_elsewhere, node_not_found, not_member.
 */
export async function admitInstance(
  { store, replication }: ClusterContext,
  instances: NodeInstances,
  announcement: Announcement,
): Promise<void> {
  const node = nodeInCluster(store, announcement.nodeId)
  const isAlive = store.get(aliveKey(node.id)) !== undefined
  const { term } = replication.status()
  await instances.admit(announcement, { name: node.name, address: node.address, isAlive, term })
}
interface Known {
  current: Announcement
  lastHeartbeatAt: number
  /**
   * The instance that `current` has replaced in what looked like a restart. If the replaced instance sends another
   * heartbeat, there was no restart.
   */
  replaced: string | null
  /**
   * True if two instances with the same address and boot id were alive at the same time. A new instance is then no
   * longer assumed to be a restart.
   */
  isContested: boolean
}

export class NodeInstances {
  readonly #known = new Map<string, Known>()
  /** Callbacks by node id, which are called when an instance of that node is accepted or sends a heartbeat. */
  readonly #waiters = new Map<string, Set<(hasWaited: boolean) => void>>()
  #term = 0
  constructor(private readonly clock: Clock) {}

  /**
   * Resolves when the instance may act as the node: at once, or after INSTANCE_WAIT_MS if another instance may be
   * alive. Errors: `node_running_elsewhere` (conflict).
   */
  async admit(announcement: Announcement, record: NodeState): Promise<void> {
    if (this.admitAtOnce(announcement, record)) return
    const other = await this.#otherInstance(announcement)
    if (other) throw runningElsewhere(record.name, other, announcement)
    this.#accept(announcement, {}, true)
  }

  /**
   * Admits the instance and returns true if no other instance can be alive. Returns false if `admit` would have to
   * wait.
   */
  admitAtOnce(announcement: Announcement, record: Omit<NodeState, "name">): boolean {
    // The daemon instances that this server saw in an earlier term as leader may be outdated, so they are forgotten.
    if (record.term !== this.#term) this.#known.clear()
    this.#term = record.term
    const state = this.#stateAfter(announcement, record)
    if (state) this.#accept(announcement, state)
    return state !== null
  }

  /**
   * Returns what to remember about the node's daemon instances if the announced instance can be admitted at once, or
   * null if another instance may be alive.
   */
  #stateAfter(announcement: Announcement, record: Omit<NodeState, "name">): Partial<Known> | null {
    const known = this.#known.get(announcement.nodeId)
    if (known?.current.instance === announcement.instance) return known
    if (known?.replaced === announcement.instance) return { isContested: true }
    if (known === undefined || this.clock.monotonic() - known.lastHeartbeatAt >= NODE_LEASE_TTL_MS)
      return !record.isAlive || announcement.address === record.address ? {} : null
    return !known.isContested && isSameMachine(known.current, announcement)
      ? { replaced: known.current.instance }
      : null
  }

  #accept(current: Announcement, state: Partial<Known> = {}, hasWaited = false): void {
    const { replaced = null, isContested = false } = state
    this.#known.set(current.nodeId, { current, lastHeartbeatAt: this.clock.monotonic(), replaced, isContested })
    for (const notify of [...(this.#waiters.get(current.nodeId) ?? [])]) notify(hasWaited)
  }

  /**
   * Waits up to INSTANCE_WAIT_MS for a heartbeat of another instance of the node. Resolves with null if none arrives.
   */
  #otherInstance({ nodeId, instance }: Announcement): Promise<Announcement | null> {
    return new Promise((resolve) => {
      const finish = (other: Announcement | null) => {
        timer.close()
        deleteFromGroup(this.#waiters, nodeId, notify)
        resolve(other)
      }
      const notify = (hasWaited: boolean) => {
        const current = this.#known.get(nodeId)?.current
        if (!current || current.instance === instance) return
        if (!hasWaited) return finish(current)
        // The other instance was admitted after a wait, and may have ended during it. Only its next heartbeat shows
        // that it is alive.
        timer.set(INSTANCE_WAIT_MS)
      }
      const timer = new Timer(this.clock, () => finish(null))
      timer.set(INSTANCE_WAIT_MS)
      addToGroup(this.#waiters, nodeId, notify)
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
    hint: "on the copy, `ovl down --all` stops its workloads and deletes its data; then join with a token of `ovl token create`",
  })
}
