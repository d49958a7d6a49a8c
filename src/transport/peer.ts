/**
 * Interfaces of the connections between nodes: calls, subscriptions and one-way posts, multiplexed on one connection.
 * Implemented over mutual TLS (`tls/`) and inside one process for tests and the simulation (`memory/`); the suite in
 * test/contract/transport.ts runs over both.
 *
 * Only the connecting side calls, subscribes and posts; the listening side responds through its `PeerHandler`.
 */
import type { Clock } from "../base/clock.ts"
import type { OvlError } from "../base/errors.ts"
import type { Log } from "../base/log.ts"
import type { Role } from "../model/nodes/node.ts"
import type { Recovery, RecoveryHistory } from "../model/store/recovery.ts"

/** The identity of the peer, taken from its verified certificate only. */
export interface PeerIdentity {
  nodeId: string
  name: string
  role: Role
}

/** Describes the caller. `peer` is null for a caller without a certificate, which can only join. */
export interface CallContext {
  peer: PeerIdentity | null
  /** `ADDR:PORT` that the connection comes from. */
  address?: string
  /** The TLS channel binding, if the caller has no certificate. */
  binding?: string
  /** Sets the longest keep-alive interval of this side, whichever interval the caller has asked for. */
  limitKeepAlive?(maxMs: number): void
}

/**
 * The cluster id and recovery epoch, which both sides of a connection must share. `session/greeting.ts` describes the
 * exceptions.
 */
export interface ClusterIdentity {
  clusterId: string
  /** Incremented by each disaster recovery, so that servers left behind cannot rejoin. 0 in a new cluster. */
  recoveryEpoch: number
  /** Exchanges recovery histories with other servers. It is set only on a server with the embedded store. */
  witness?: RecoveryWitness
  /** The version to which the cluster was raised. Nodes of earlier releases are refused. */
  clusterVersion?: string
  versionWitness?: VersionWitness
}

export interface VersionWitness {
  /** Called for each greeting of a node of the cluster, with the error that refuses the node's version, or null. */
  greeted(peer: PeerIdentity, refusal: OvlError | null): void
}

/** Another server with a certificate of this cluster's authority, and the recovery history that it reported. */
export interface MetServer extends RecoveryHistory {
  identity: PeerIdentity
  /**
   * The `HOST:PORT` at which the server was dialled; null if it opened the connection or was reached through a relay.
   */
  address: string | null
}

/** Supplies the recoveries for a server's greetings, and receives those of the other servers. */
export interface RecoveryWitness {
  recoveries(): Recovery[]
  hasLeader(): boolean
  /** Called for each greeting from a server before it is answered, and when a server refuses this server's history. */
  met(server: MetServer): void
}

/** A node's certificate, its private key and its cluster's authority, each as PEM text. */
export interface NodeCredentials {
  cert: string
  key: string
  ca: string
  /** Further authorities whose certificates are accepted while the certificate authority is being rotated. */
  alsoTrusted?: string[]
}

export interface Subscription {
  /** Ends the subscription; neither messages nor `onEnd` are delivered afterwards. Idempotent. */
  close(): void
}

export type SendPriority = "high" | "low"

/** The sending end of one subscription. */
export interface Publisher {
  /**
   * Queues one message; messages are delivered in order. When more than `queueMaxBytes` are queued, the connection is
   * closed and `onClose` is called. Ignored after the end of the subscription.
   */
  send(message: unknown): void
  /**
   * Resolves when the connection has room for this many bytes, which the caller should then send at once. Use this when
   * many large messages may be ready at the same moment. Errors: peer_busy if too many bytes of this priority wait,
   * answer_gone if the subscription ends meanwhile.
   */
  waitForRoom(bytes: number, priority: SendPriority): Promise<void>
  /** Ends the subscription; the subscriber receives the error, if there is one. */
  end(error?: OvlError): void
  /**
   * Called once when the subscription has ended for any reason, immediately if it already has. The call may happen
   * inside `end`, or inside a `send` that exceeds the queue limit.
   */
  onClose(callback: () => void): void
}

/** Handles the requests of other nodes, and must check whether the peer in the context may make them. */
export interface PeerHandler {
  /** Answers one call. A thrown OvlError is sent to the caller, any other error as `internal`. */
  call(method: string, params: unknown, context: CallContext): Promise<unknown>
  /** Starts one subscription. A thrown error ends it. */
  subscribe(method: string, params: unknown, context: CallContext, publisher: Publisher): void
  /**
   * Receives a post from a node of the cluster. `bytes` is valid during the call only: copy what is kept. A thrown
   * error closes the connection, as does a post to a handler without this method.
   */
  posted?(kind: number, bytes: Uint8Array, context: CallContext): void
  /** Called for each new connection from a node of the cluster; one node may have several connections. */
  connected?(peer: PeerIdentity): void
  /** Called when a connection from a node has closed, once for each call of `connected`. */
  disconnected?(peer: PeerIdentity): void
}

/** A connection to a server. It does not reconnect: that is the caller's task. */
export interface PeerConnection {
  /**
   * The other side of the connection. `address` is `host:port` as given to connect; `identity` is the verified server.
   * The recovery epoch in `cluster` may be higher than expected; the caller must then expect the higher epoch from now
   * on. `advertised` is described in `Greeting`.
   */
  readonly remote: {
    address: string
    identity: PeerIdentity
    cluster: ClusterIdentity
    advertised?: string
  }
  /**
   * Calls a method and waits for its answer. Rejects with the OvlError that the peer threw; with `peer_timeout` after
   * `timeoutMs` (default PEER_CALL_TIMEOUT_MS) or `peer_closed`, both of kind unavailable and without knowing whether
   * the call was carried out; with `frame_too_large` when params exceed FRAME_MAX_BYTES, or `peer_busy` when the send
   * queue has no room for them (nothing is sent).
   */
  call(method: string, params: unknown, options?: { timeoutMs?: number }): Promise<unknown>
  /** Subscribes to messages. `onEnd` is called once, with the peer's error or when the connection has closed. */
  subscribe(
    method: string,
    params: unknown,
    onMessage: (message: unknown) => void,
    onEnd: (error?: OvlError) => void,
  ): Subscription
  /**
   * Sends bytes without a response; `kind` (0 to 2^32 - 1) identifies their format. Delivered in order with calls and
   * messages, lost silently when the connection closes. Throws `frame_too_large`, with nothing sent. `atOnce` has
   * the effect of a `flush` afterwards, and saves the callback at the end of the turn.
   */
  post(kind: number, bytes: Uint8Array, atOnce?: boolean): void
  /** Changes the keep-alive interval of both sides, up to the longest interval that the peer accepts. */
  keepAliveEvery(ms: number): void
  /** Writes queued frames now instead of at the end of the event-loop turn. */
  flush(): void
  /** Bytes that are not sent yet. Above `queueMaxBytes` the connection is closed. */
  pendingBytes(): number
  /** Called each time the send queue has become empty. Replaces an earlier callback. */
  onDrain(callback: () => void): void
  /** Closes the connection: pending calls reject, subscriptions end. Idempotent. */
  close(): void
  /** Called once when the connection has closed, immediately if it already has; without an error after `close()`. */
  onClose(callback: (error?: OvlError) => void): void
}

export interface PeerListener {
  /** The bound port: as requested, or chosen by the system for port 0. */
  readonly port: number
  /** Stops listening, closes every connection, and resolves when all have closed. Idempotent. */
  close(): Promise<void>
  /** Closes all connections of a node. By default the node gets the error that it was removed from the cluster. */
  disconnect(nodeId: string, why?: OvlError): void
}

/** Limits of connections; defaults in `session/peer-limits.ts`, overridden by tests. */
export interface PeerLimits {
  frameMaxBytes: number
  queueMaxBytes: number
  callsMax: number
  subscriptionsMax: number
  connectionsMax: number
  unauthenticatedMax: number
  unauthenticatedTimeoutMs: number
  unauthenticatedFrameMaxBytes: number
  keepAliveMs: number
  silentKeepAlivesMax: number
  closeTimeoutMs: number
}

export interface ListenOptions {
  /** The cluster's identity. It is read at each greeting, because a disaster recovery may increment its epoch. */
  cluster: ClusterIdentity
  handler: PeerHandler
  /**
   * Says whether a node belongs to the cluster. It is checked at every connect, so that a removed node is refused
   * although its certificate is valid. By default all nodes are accepted. A node belongs to the cluster as soon as its
   * record exists, as learner or voter. A joining server, whose store is still empty, must accept all servers, or it
   * would never receive the store. It returns `unknown` for clients, which then try another server (`server_starting`).
   */
  isInCluster?: (nodeId: string, role: Role) => boolean | "unknown"
  /**
   * Called when a node has connected, with the `HOST:PORT` that the node says it dialled. The returned function is
   * called when the connection closes.
   */
  onDialled?: (address: string | undefined, peer: PeerIdentity) => () => void
  /** Returns the value of `advertised` for the welcome to a joining node. */
  advertised?: () => string | undefined
  limits?: Partial<PeerLimits>
  clock?: Clock
  log?: Log
}

export interface ConnectOptions {
  /** `host:port`; an IPv6 address is written in brackets. */
  address: string
  /** The cluster that the server must belong to; its recovery epoch may be higher if this node is a client. */
  expect: ClusterIdentity
  /** The expected node; any other node is refused (`peer_wrong_node`) before anything is sent. Default: any server. */
  nodeId?: string
  /** Timeout of each step of connecting: TCP, TLS and the greeting. Default PEER_CONNECT_TIMEOUT_MS. */
  timeoutMs?: number
  /** Called when a step of connecting is done and the timeout of the next step begins. */
  onStep?: () => void
  limits?: Partial<PeerLimits>
  clock?: Clock
}
