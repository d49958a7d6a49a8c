/**
 * Two connections to another server: one for votes, heartbeats and responses, the other one for appends with entries
 * and for snapshot pieces, whose size must not delay the former. Logs each change of the connection state once.
 */
import type { OvlError } from "../../base/errors.ts"
import type { Message } from "../../raft/messages.ts"
import type { NodeId } from "../../raft/types.ts"
import { FRAME_HEAD_BYTES } from "../session/frames.ts"
import type { PeerConnection } from "../peer.ts"
import { raftMessageLength } from "./message-codec.ts"
import { RaftSendQueue } from "./send-queue.ts"
import { FRAME_MAX_BYTES } from "../session/peer-limits.ts"
import type { RaftPeer, RaftPeerState, RaftTransportOptions } from "./raft-transport.ts"

/**
 * Timeout of each step of connecting. It is short, so that an unreachable server is connected soon after its return.
 */
const RAFT_CONNECT_TIMEOUT_MS = 1_000
/**
 * Keep-alive interval between servers. It is shorter than the default, because TCP retransmits too rarely after a long
 * outage.
 */
const RAFT_KEEPALIVE_MS = 500

export class RaftLink {
  /** The Raft id to which the last message went. It differs from `raftId` if the node has been demoted before. */
  #receiver: NodeId
  readonly #control: RaftSendQueue
  readonly #entries: RaftSendQueue
  #dropped = 0
  #lastError: OvlError | null = null
  /** Codes of the errors logged since the server was last connected; each is logged once. */
  readonly #loggedErrors = new Set<string>()
  #reportScheduled = false
  #closed = false

  constructor(
    readonly raftId: NodeId,
    readonly peer: RaftPeer,
    private readonly options: RaftTransportOptions,
  ) {
    this.#receiver = raftId
    this.#control = this.#createQueue((wasConnected) => wasConnected && options.onLost(raftId, peer.nodeId))
    this.#entries = this.#createQueue(() => {})
  }

  push(message: Message): void {
    this.#receiver = message.to
    if (FRAME_HEAD_BYTES + raftMessageLength(message) > FRAME_MAX_BYTES) {
      this.options.log.error("Raft message exceeds the frame limit", { node: this.peer.nodeId })
      this.#countDropped(1)
    } else {
      const queue = message.type === "appendEntries" ? this.#entries : this.#control
      queue.push(message, isAwaited(message))
    }
  }

  /** The connection for entries and snapshot pieces; rejects with the connection error. */
  entriesConnection(): Promise<PeerConnection> {
    return this.#entries.whenConnected()
  }

  state(): RaftPeerState {
    return {
      ...this.peer,
      raftId: this.raftId,
      connected: this.#control.connected && this.#entries.connected,
      queuedBytes: this.#control.queuedBytes + this.#entries.queuedBytes,
      droppedMessages: this.#dropped,
      lastError: this.#lastError,
    }
  }

  close(): void {
    this.#closed = true
    this.#control.close()
    this.#entries.close()
  }

  #createQueue(onGone: (wasConnected: boolean) => void): RaftSendQueue {
    const { clock, random, connect, cluster } = this.options
    const { address, nodeId } = this.peer
    return new RaftSendQueue({
      address,
      connect: () =>
        connect({
          address,
          nodeId,
          expect: { clusterId: cluster.clusterId, recoveryEpoch: cluster.recoveryEpoch },
          timeoutMs: RAFT_CONNECT_TIMEOUT_MS,
          limits: { keepAliveMs: RAFT_KEEPALIVE_MS },
          clock,
        }),
      onUp: () => this.#onConnected(),
      onDown: (error, wasConnected) => {
        this.#onDisconnected(error)
        onGone(wasConnected && error.kind !== "forbidden")
      },
      onDropped: (messages) => this.#countDropped(messages),
      clock,
      random,
    })
  }

  #onConnected(): void {
    if (!this.#control.connected || !this.#entries.connected) return
    this.#lastError = null
    this.#loggedErrors.clear()
    this.options.log.info("connected to server", { node: this.peer.nodeId, address: this.#control.address })
  }

  #onDisconnected(error: OvlError): void {
    this.#lastError = error
    if (this.#loggedErrors.has(error.code)) return
    this.#loggedErrors.add(error.code)
    const fields = { node: this.peer.nodeId, address: this.peer.address, reason: error.message }
    if (error.kind !== "forbidden") return this.options.log.info("cannot connect to server", fields)
    this.options.log.warn("peer connection rejected", fields)
    this.options.onRefused?.(this.peer.nodeId, error)
  }

  /** Counts dropped messages and reports the loss, asynchronously because messages are sent from within the driver. */
  #countDropped(messages: number): void {
    this.#dropped += messages
    if (this.#reportScheduled) return
    this.#reportScheduled = true
    queueMicrotask(() => {
      this.#reportScheduled = false
      if (!this.#closed) this.options.onUnreachable(this.#receiver)
    })
  }
}

/**
 * Whether a message must be sent at once. Only an append without entries need not be: no client's write waits for it,
 * so it may share the next write to the socket.
 */
function isAwaited(message: Message): boolean {
  return message.type !== "appendEntries" || message.entries.length > 0
}
