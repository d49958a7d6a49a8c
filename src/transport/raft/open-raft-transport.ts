/**
 * Raft over peer connections: a `RaftLink` per server for outgoing messages, and a check that the sender of
 * each incoming message is the node of the peer's certificate.
 */
import { OvlError } from "../../base/errors.ts"
import { isRaftIdOf, raftIdOf } from "../../model/nodes/node.ts"
import type { Message } from "../../raft/messages.ts"
import type { NodeId } from "../../raft/types.ts"
import type { CallContext, PeerIdentity } from "../peer.ts"
import { decodeRaftMessage } from "./message-codec.ts"
import { RaftLink } from "./raft-link.ts"
import {
  type PieceRequest,
  RAFT_PIECE_METHOD,
  RAFT_POST_KIND,
  type RaftInbound,
  type RaftPeer,
  type RaftPeerState,
  type RaftTransportOptions,
  type SnapshotPiece,
} from "./raft-transport.ts"
import { protocolViolation } from "../session/session-errors.ts"

/** Timeout of the call for one piece of a snapshot. */
const RAFT_PIECE_TIMEOUT_MS = 10_000

export class RaftTransport {
  /** Handles incoming posts and calls; `withRaft` adds it to the listener's handler. */
  readonly inbound: RaftInbound
  readonly #links = new Map<NodeId, RaftLink>()
  #closed = false

  constructor(private readonly options: RaftTransportOptions) {
    this.inbound = {
      posted: (kind, bytes, context) => this.#posted(kind, bytes, context),
      piece: (params, context) => this.#piece(params, context),
    }
  }

  /**
   * Queues this server's messages for their receivers. Never throws or blocks. Silently drops messages for unknown
   * peers (but calls `onUnreachable` for a snapshot).
   */
  send(messages: readonly Message[]): void {
    for (const message of messages) {
      const link = this.#linkTo(message.to)
      if (link) link.push(message)
      else if (message.type === "installSnapshot") this.#reportLostSnapshot(message.to)
    }
  }

  /** A link is kept under its node's first Raft id, because this server may not know yet of the node's demotions. */
  #linkTo(raftId: NodeId): RaftLink | undefined {
    return this.#links.get(raftId) ?? this.#links.values().find(({ peer }) => isRaftIdOf(peer.nodeId, raftId))
  }

  /**
   * Reports a snapshot offer that could not be sent, because the Raft core waits for its result. The report is
   * asynchronous, because `send` is called from within the driver.
   */
  #reportLostSnapshot(raftId: NodeId): void {
    queueMicrotask(() => {
      if (!this.#closed) this.options.onUnreachable(raftId)
    })
  }

  /**
   * Sets the other servers by Raft id: connects to new servers and closes connections to removed servers. An entry for
   * this node is ignored.
   */
  setPeers(peers: ReadonlyMap<NodeId, RaftPeer>): void {
    if (this.#closed) return
    for (const [raftId, link] of this.#links) {
      const peer = peers.get(raftId)
      if (peer?.nodeId !== link.peer.nodeId || peer.address !== link.peer.address) this.#drop(link)
    }
    for (const [raftId, peer] of peers) {
      if (peer.nodeId === this.options.self.nodeId || this.#links.has(raftId)) continue
      this.#links.set(raftId, new RaftLink(raftId, { nodeId: peer.nodeId, address: peer.address }, this.options))
    }
  }

  /**
   * Fetches one piece of a snapshot from a peer. Rejects with the peer's error, or as `PeerConnection.call` does;
   * `peer_unknown` (not_found) for an unknown server, `raft_piece_malformed` (invalid) for a malformed response.
   */
  async fetchPiece(from: NodeId, request: PieceRequest): Promise<SnapshotPiece> {
    const link = this.#linkTo(from)
    if (link === undefined) {
      throw new OvlError("peer_unknown", `fetching a snapshot: unknown server ${from}`)
    }
    const connection = await link.entriesConnection()
    const answer = await connection.call(RAFT_PIECE_METHOD, request, { timeoutMs: RAFT_PIECE_TIMEOUT_MS })
    return pieceOf(answer)
  }

  peers(): RaftPeerState[] {
    return [...this.#links.values()].map((link) => link.state())
  }

  close(): void {
    this.#closed = true
    for (const link of this.#links.values()) this.#drop(link)
  }

  #drop(link: RaftLink): void {
    this.#links.delete(link.raftId)
    link.close()
  }

  #posted(kind: number, bytes: Uint8Array, context: CallContext): void {
    if (kind !== RAFT_POST_KIND) throw protocolViolation(`unknown kind of post ${kind}`)
    const server = serverOf(context)
    const message = decodeRaftMessage(bytes)
    const { self } = this.options
    if (!isRaftIdOf(server.nodeId, message.from) || !isRaftIdOf(self.nodeId, message.to)) {
      this.options.log.warn("Raft message refused", { peer: server.name, from: message.from, to: message.to })
      throw new OvlError("raft_message_forged", "Raft message: wrong sender or receiver", {
        hint: "a server may only send its own messages",
      })
    }
    // A server with an old configuration may write to the id that this node had before a demotion.
    if (!this.#closed && message.to === self.raftId) this.options.onMessage(message)
  }

  async #piece(params: unknown, context: CallContext): Promise<SnapshotPiece> {
    const server = serverOf(context)
    return await this.options.servePiece(requestOf(params), raftIdOf(server.nodeId))
  }
}

/** Returns the calling peer, which must be a server. Throws `server_only` (kind forbidden). */
export function serverOf({ peer }: CallContext): PeerIdentity {
  if (peer?.role === "server") return peer
  throw new OvlError("server_only", `messages between servers: ${peer?.name ?? "the peer"} is not a server`, {
    hint: "`ovl node update NAME --role server` makes a client a server",
  })
}

function requestOf(params: unknown): PieceRequest {
  const { snapshotIndex, snapshotTerm, cursor } = fieldsOf(params)
  if (isCount(snapshotIndex) && isCount(snapshotTerm) && (cursor === null || typeof cursor === "string")) {
    return { snapshotIndex, snapshotTerm, cursor }
  }
  throw malformedPiece("malformed request")
}

function pieceOf(answer: unknown): SnapshotPiece {
  const { rows, next } = fieldsOf(answer)
  if (rows instanceof Uint8Array && (next === null || typeof next === "string")) return { rows, next }
  throw malformedPiece("malformed response")
}

function fieldsOf(value: unknown): Record<string, unknown> {
  return typeof value === "object" && value !== null ? (value as Record<string, unknown>) : {}
}

function isCount(value: unknown): value is number {
  return typeof value === "number" && Number.isSafeInteger(value) && value >= 0
}

function malformedPiece(why: string): OvlError {
  return new OvlError("raft_piece_malformed", `piece of a snapshot: ${why}`, {
    hint: "check that all servers run compatible versions of ovl",
  })
}
