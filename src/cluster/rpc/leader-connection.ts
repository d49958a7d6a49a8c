/**
 * A follower's connection to the leader, opened as soon as the leader is known. After a change of leader the old
 * connection stays open for a while, so that pending calls can still be answered.
 */
import type { Clock } from "../../base/clock.ts"
import { asOvlError, OvlError } from "../../base/errors.ts"
import { LEADER_GRACE_MS } from "../../base/limits.ts"
import type { Log } from "../../base/log.ts"
import type { LeaderLink } from "../../store/forwarding/leader-route.ts"
import { noLeader } from "../../store/errors.ts"
import type { Replication } from "../../store/replication.ts"
import type { PeerConnection } from "../../transport/peer.ts"

/** Time to connect to the leader. */
const LEADER_CONNECT_TIMEOUT_MS = 1_000

export interface LeaderLinkOptions {
  replication: Replication
  /** Connects to the server with this node id, without falling back to another server. */
  connect: (nodeId: string, options: { timeoutMs: number }) => Promise<PeerConnection>
  clock: Clock
  log: Log
}

export class LeaderConnection implements LeaderLink {
  readonly #unlisten: () => void
  #open: { nodeId: string; connection: PeerConnection } | null = null
  #opening: { nodeId: string; result: Promise<PeerConnection> } | null = null
  #closed = false

  constructor(private readonly options: LeaderLinkOptions) {
    this.#unlisten = options.replication.onChange(() => this.#leaderMayHaveChanged())
    this.#leaderMayHaveChanged()
  }

  connection(): Promise<PeerConnection> {
    const { leader, self } = this.options.replication.status()
    if (this.#closed || leader === null || leader === self) return Promise.reject(noLeader("reach the leader"))
    if (this.#open?.nodeId === leader) return Promise.resolve(this.#open.connection)
    if (this.#opening?.nodeId !== leader) this.#opening = { nodeId: leader, result: this.#connect(leader) }
    return this.#opening.result
  }

  close(): void {
    this.#closed = true
    this.#unlisten()
    this.#open?.connection.close()
    this.#open = null
  }

  /** Connects to a new leader at once, so that the first call does not have to wait. */
  #leaderMayHaveChanged(): void {
    const { leader, self } = this.options.replication.status()
    if (leader === null) return
    if (this.#open && this.#open.nodeId !== leader) this.#closeLater()
    if (leader === self || this.#open) return
    this.connection().catch((error) => {
      this.options.log.debug("cannot reach the leader yet", { why: asOvlError(error).message })
    })
  }

  #closeLater(): void {
    const previous = this.#open
    this.#open = null
    if (previous) this.options.clock.after(2 * LEADER_GRACE_MS, () => previous.connection.close())
  }

  async #connect(nodeId: string): Promise<PeerConnection> {
    try {
      const connection = await this.options.connect(nodeId, { timeoutMs: LEADER_CONNECT_TIMEOUT_MS })
      return this.#adopt(nodeId, connection)
    } catch (thrown) {
      const error = asOvlError(thrown)
      throw error.kind === "unavailable" ? unreachable(nodeId, error.message, error) : error
    } finally {
      if (this.#opening?.nodeId === nodeId) this.#opening = null
    }
  }

  #adopt(nodeId: string, connection: PeerConnection): PeerConnection {
    if (this.#closed) {
      connection.close()
      throw unreachable(nodeId, "this server is stopping")
    }
    if (this.options.replication.status().leader !== nodeId) {
      this.options.clock.after(2 * LEADER_GRACE_MS, () => connection.close())
      return connection
    }
    this.#open = { nodeId, connection }
    connection.onClose(() => {
      if (this.#open?.connection === connection) this.#open = null
    })
    return connection
  }
}

function unreachable(nodeId: string, why: string, cause?: unknown): OvlError {
  return new OvlError("leader_unreachable", `cannot connect to the leader ${nodeId.slice(0, 12)}: ${why}`, {
    hint: "check that the servers reach each other's --bind port",
    cause,
  })
}
