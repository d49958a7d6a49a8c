/**
 * Connections to a server that cannot be dialled, as behind NAT or in another address family. Each server subscribes to
 * call-back requests at every server that it reaches. On such a request it opens a further connection to the requesting
 * server, and serves the byte stream inside it as if the stream had come to its own listener. The requesting server
 * uses the stream itself, or joins it to the stream of a third server. Servers trust the identities that other servers
 * state, because each has the authority's key.
 */
import * as z from "zod"
import type { ServerDialer } from "../../agent/servers/server-dialer.ts"
import { type Clock, waitAtMost } from "../../base/clock.ts"
import { asOvlError, OvlError } from "../../base/errors.ts"
import { connectTimeout } from "../../transport/connection-errors.ts"
import type { CallContext, ConnectOptions, PeerConnection, PeerIdentity, Publisher } from "../../transport/peer.ts"
import { serverOf } from "../../transport/raft/open-raft-transport.ts"
import type { Wire } from "../../transport/session/channel.ts"
import { openSession } from "../../transport/session/client-session.ts"
import { peerLimits } from "../../transport/session/peer-limits.ts"
import { protocolViolation } from "../../transport/session/session-errors.ts"
import { acceptStream, openStream, type Stream, splice } from "../../transport/session/stream-wire.ts"

export const CALLBACKS_METHOD = "servers/callbacks"
/** Timeout of a relayed connection, which needs up to two TLS connections and a greeting through both. */
const RELAY_TIMEOUT_MS = 4_000

const callbackSchema = z.object({ id: z.int(), from: z.object({ nodeId: z.string(), name: z.string() }) })
/** The parameters that open a stream: the answer to a call-back, or the request for a stream to another server. */
const streamSchema = z.union([z.object({ callback: z.int() }), z.object({ to: z.string() })])

export interface ServerRelayOptions {
  self: { nodeId: string; name: string }
  dialer: ServerDialer
  /** Passes a stream to this server's listener. */
  adopt: (wire: Wire, peer: PeerIdentity) => void
  /** If false, this server neither connects back on request nor relays. */
  fallback: boolean
  clock: Clock
}

export class ServerRelay {
  readonly #options: ServerRelayOptions
  /** The servers that are subscribed here to call-back requests. A server whose fallback is off does not call back. */
  readonly #waiting = new Map<string, { publisher: Publisher; callsBack: boolean }>()
  /** The call-back requests that wait for an answer, by id. Each ends within RELAY_TIMEOUT_MS. */
  readonly #callbacks = new Map<number, { nodeId: string; answer: (wire: Wire) => void }>()
  #lastId = 0
  /** The accepted streams, by the context of the connection that carries them. */
  readonly #streams = new WeakMap<CallContext, Stream>()

  constructor(options: ServerRelayOptions) {
    this.#options = options
  }

  /** Ids of the servers that call back on request. */
  waiting(): string[] {
    return [...this.#waiting].flatMap(([id, { callsBack }]) => (callsBack && this.#options.fallback ? [id] : []))
  }

  /** Whether the server has a connection to this server, and so is running. */
  isConnected(nodeId: string): boolean {
    return this.#waiting.has(nodeId)
  }

  /** Subscribes to call-back requests of the server at the other end, for as long as the connection lasts. */
  waitAt(connection: PeerConnection): void {
    const { dialer, adopt, fallback } = this.#options
    const { address, identity } = connection.remote
    const callBack = async (message: unknown) => {
      const { id, from } = callbackSchema.parse(message)
      const carrier = await dialer.at(address, { nodeId: identity.nodeId })
      adopt(openStream(carrier, { callback: id }, `server ${from.name}`), { ...from, role: "server" })
    }
    // Errors are ignored: the requesting server notices a failed call-back by its timeout.
    const ignore = () => {}
    connection.subscribe(CALLBACKS_METHOD, fallback, (message) => void callBack(message).catch(ignore), ignore)
  }

  /**
   * Connects to the server `nodeId` by a call-back. `via` is a server at which `nodeId` is subscribed to call-back
   * requests, or `nodeId` itself if it is subscribed here. The errors are those of `ConnectServer`.
   */
  async connect(nodeId: string, via: string, limits: ConnectOptions["limits"]): Promise<PeerConnection> {
    const { self, dialer, clock } = this.#options
    const name = dialer.directory.nameOf(nodeId)
    const address = `server ${name} via ${dialer.directory.nameOf(via)}`
    const wire =
      via === nodeId
        ? await this.#callBack(nodeId, self)
        : openStream(await dialer.toServer(via), { to: nodeId }, address)
    const identity = { nodeId, name, role: "server" } as const
    const opening = openSession({ wire, identity, expect: dialer.cluster, limits: peerLimits(limits), clock })
    const connection = await waitAtMost(clock, RELAY_TIMEOUT_MS, opening)
    if (connection) return connection
    wire.destroy()
    throw connectTimeout(address, RELAY_TIMEOUT_MS)
  }

  /** Accepts another server's subscription to call-back requests (CALLBACKS_METHOD). */
  acceptWaiting(callsBack: unknown, context: CallContext, publisher: Publisher): void {
    const { nodeId } = serverOf(context)
    this.#waiting.set(nodeId, { publisher, callsBack: callsBack === true })
    publisher.onClose(() => this.#waiting.get(nodeId)?.publisher === publisher && this.#waiting.delete(nodeId))
  }

  /** Accepts a stream (STREAM_METHOD), which answers a call-back or is to be relayed to a third server. */
  acceptStream(params: unknown, context: CallContext, publisher: Publisher): void {
    const peer = serverOf(context)
    const request = streamSchema.safeParse(params).data
    if (!request || this.#streams.has(context)) throw protocolViolation("malformed request for a stream")
    const stream = acceptStream(publisher, `server ${peer.name}`)
    this.#streams.set(context, stream)
    if ("to" in request) {
      this.#callBack(request.to, peer).then(
        (other) => splice(stream.wire, other),
        (error) => publisher.end(asOvlError(error)),
      )
      return
    }
    const callback = this.#callbacks.get(request.callback)
    if (callback?.nodeId !== peer.nodeId) return publisher.end()
    this.#callbacks.delete(request.callback)
    callback.answer(stream.wire)
  }

  /** Passes the bytes of a post (STREAM_POST_KIND) to the stream that its connection carries. */
  posted(bytes: Uint8Array, context: CallContext): void {
    const stream = this.#streams.get(context)
    if (!stream) throw protocolViolation("bytes without a stream")
    stream.receive(bytes)
  }

  async #callBack(nodeId: string, from: ServerRelayOptions["self"]): Promise<Wire> {
    const { self, dialer, clock } = this.#options
    const id = ++this.#lastId
    const { promise, resolve: answer } = Promise.withResolvers<Wire>()
    const waiting = this.waiting().includes(nodeId) ? this.#waiting.get(nodeId)?.publisher : undefined
    this.#callbacks.set(id, { nodeId, answer })
    waiting?.send({ id, from: { nodeId: from.nodeId, name: from.name } })
    const wire = waiting && (await waitAtMost(clock, RELAY_TIMEOUT_MS, promise))
    this.#callbacks.delete(id)
    if (wire) return wire
    throw new OvlError(
      "peer_unreachable",
      `server ${dialer.directory.nameOf(nodeId)} does not connect to ${self.name}`,
      {
        hint: "check that its daemon is running",
      },
    )
  }
}
