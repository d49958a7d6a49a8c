/**
 * Runs a request on the leader: locally, or over a connection to it. It is repeated if it was certainly not done, for
 * instance because the leader changed. If it may have been done, it is only repeated if that does no harm. Without a
 * leader it fails after LEADER_WAIT_MS.
 */
import type { Clock } from "../../base/clock.ts"
import { asOvlError, OvlError } from "../../base/errors.ts"
import { noLeader, outcomeUnknown, perhapsWritten, storeClosed } from "../errors.ts"
import { LEADER_GRACE_MS, LEADER_RETRY_MS } from "../../base/limits.ts"
import type { PeerConnection } from "../../transport/peer.ts"
import type { Replication } from "../replication.ts"

/** Connection to the leader, provided by the cluster layer. */
export interface LeaderLink {
  /**
   * Returns an existing or new connection to the present leader. If it rejects, nothing was sent: with `no_leader` if
   * none is known or this server is the leader, with `leader_unreachable`, both unavailable, or with the error by which
   * the leader refused the connection.
   */
  connection(): Promise<PeerConnection>
  /** Closes the connection permanently. */
  close(): void
}

/** How long a request waits for a leader: less time than a client waits for its answer. */
const LEADER_WAIT_MS = 2_500

export interface LeaderRouteOptions {
  /** Whether this server considers itself the leader. */
  isLeader: () => boolean
  replication: Replication
  leader: LeaderLink
  clock: Clock
}

export interface LeaderCall<T> {
  /** What the request does, for error messages: `write to the store`. */
  action: string
  /** Runs the request on this server. `mayBeDone` says that an earlier attempt may have succeeded. */
  local(mayBeDone: boolean): Promise<T>
  remote(connection: PeerConnection, mayBeDone: boolean): Promise<T>
  /** Whether repeating the request does no harm, whatever happens in between. */
  isRetrySafe: boolean
}

/** A call that waits for the answer of another server. */
interface Pending {
  nodeId: string
  /** Called when the server has lost leadership. The pending call then waits only a little longer. */
  leadershipLost(): void
  /**
   * Called when the server turns out to be still the leader: a follower that misses a few heartbeats knows no leader
   * until the next heartbeat.
   */
  leadershipKept(): void
}

/** Errors after which the request was certainly not done. */
const NOT_DONE = new Set([
  "not_leader",
  "leader_changed",
  "no_leader",
  "leader_unreachable",
  "server_starting",
  "store_closed",
])
/** Errors after which the request may have been done. */
const MAY_BE_DONE = new Set(["outcome_unknown", "peer_closed", "peer_timeout", "leader_lost"])

export class LeaderRoute {
  readonly #pending = new Set<Pending>()
  readonly #waiting = new Set<() => void>()
  readonly #unlisten: () => void
  #closed = false

  constructor(private readonly options: LeaderRouteOptions) {
    this.#unlisten = options.replication.onChange(() => this.#replicationChanged())
  }

  /**
   * Runs the request on the leader, with retries. Rejects with the error of the request; with `no_leader` or
   * `outcome_unknown` (unavailable); with `store_closed` after `close`.
   */
  async run<T>(call: LeaderCall<T>): Promise<T> {
    const { clock, isLeader } = this.options
    const deadline = clock.monotonic() + LEADER_WAIT_MS
    for (let mayBeDone = false; ;) {
      try {
        if (this.#closed) throw storeClosed()
        return await (isLeader() ? call.local(mayBeDone) : this.#callRemote(call, mayBeDone, deadline))
      } catch (thrown) {
        const error = asOvlError(thrown, call.action)
        if (mayBeDone && error.code === "store_replaced") throw perhapsWritten(error)
        if (!NOT_DONE.has(error.code) && !MAY_BE_DONE.has(error.code)) throw error
        mayBeDone ||= MAY_BE_DONE.has(error.code)
        if (mayBeDone && (this.#closed || !call.isRetrySafe)) throw outcomeUnknown(call.action, error)
        if (this.#closed || (error.code === "store_closed" && isLeader())) throw error
        const leftMs = deadline - clock.monotonic()
        if (leftMs <= 0) throw mayBeDone ? outcomeUnknown(call.action, error) : noLeader(call.action, error)
        await this.#changeOrTimeout(Math.min(LEADER_RETRY_MS, leftMs))
      }
    }
  }

  /**
   * Resolves with the answer of a server. Rejects with `leader_lost` if the server loses leadership and does not answer
   * within LEADER_GRACE_MS.
   */
  awaitLeaderAnswer<T>(nodeId: string, answer: Promise<T>): Promise<T> {
    const { clock, replication } = this.options
    return new Promise((resolve, reject) => {
      let cancel: (() => void) | null = null
      const cleanUp = () => {
        cancel?.()
        this.#pending.delete(pending)
      }
      const late = () => {
        cleanUp()
        reject(new OvlError("leader_lost", "the leader lost leadership before it answered"))
      }
      const pending: Pending = {
        nodeId,
        leadershipLost: () => {
          cancel ??= clock.after(LEADER_GRACE_MS, late)
        },
        leadershipKept: () => {
          cancel?.()
          cancel = null
        },
      }
      this.#pending.add(pending)
      answer.finally(cleanUp).then(resolve, reject)
      if (replication.status().leader !== nodeId) pending.leadershipLost()
    })
  }

  close(): void {
    this.#closed = true
    this.#unlisten()
    this.#replicationChanged()
  }

  async #callRemote<T>(call: LeaderCall<T>, mayBeDone: boolean, deadline: number): Promise<T> {
    const connection = await this.#connection(call.action, deadline)
    return this.awaitLeaderAnswer(connection.remote.identity.nodeId, call.remote(connection, mayBeDone))
  }

  /** Connects to the leader, until `deadline` at the latest. */
  #connection(action: string, deadline: number): Promise<PeerConnection> {
    const { clock, leader } = this.options
    return new Promise((resolve, reject) => {
      const cancel = clock.after(Math.max(0, deadline - clock.monotonic()), () => reject(noLeader(action)))
      leader.connection().finally(cancel).then(resolve, reject)
    })
  }

  #replicationChanged(): void {
    for (const wake of [...this.#waiting]) wake()
    if (this.#pending.size === 0) return
    const { leader } = this.options.replication.status()
    for (const pending of this.#pending) {
      if (this.#closed || pending.nodeId !== leader) pending.leadershipLost()
      else pending.leadershipKept()
    }
  }

  /** Resolves when the leader, this server's role or the Raft configuration change, or after `ms`. */
  #changeOrTimeout(ms: number): Promise<void> {
    return new Promise((resolve) => {
      const wake = () => {
        cancel()
        this.#waiting.delete(wake)
        resolve()
      }
      const cancel = this.options.clock.after(ms, wake)
      this.#waiting.add(wake)
    })
  }
}
