/**
 * Connections to a server that cannot be dialled, as behind NAT or in another address family. Each server waits for
 * call-backs at every server that it reaches. On request it opens a further connection there, and serves the stream
 * inside it as if that had come to its listener. The stream belongs to the server that asked, or that one joins it to the
 * stream of a third server. Servers trust each other with identities: each has the authority's key.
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
/** For up to two TLS connections and a greeting through both. */
const RELAY_TIMEOUT_MS = 4_000

const callbackSchema = z.object({ id: z.int(), from: z.object({ nodeId: z.string(), name: z.string() }) })
/** The answer to a call-back, or the request for a stream to another server. */
const streamSchema = z.union([z.object({ callback: z.int() }), z.object({ to: z.string() })])

export interface ServerRelayOptions {
  self: { nodeId: string; name: string }
  dialer: ServerDialer
  /** Passes a stream to this server's listener. */
  adopt: (wire: Wire, peer: PeerIdentity) => void
  /** False: this server neither calls back nor relays. */
  fallback: boolean
  clock: Clock
}

export class ServerRelay {
  readonly #options: ServerRelayOptions
  /** The servers that are connected here. One without the fallback does not call back. */
  readonly #waiting = new Map<string, { publisher: Publisher; callsBack: boolean }>()
  /** Each ends within RELAY_TIMEOUT_MS. */
  readonly #callbacks = new Map<number, { nodeId: string; answer: (wire: Wire) => void }>()
  #lastId = 0
  /** By the connection that carries them. */
  readonly #streams = new WeakMap<CallContext, Stream>()

  constructor(options: ServerRelayOptions) {
    this.#options = options
  }

  /** Ids of the servers that call back on request. */
  waiting(): string[] {
    return [...this.#waiting].flatMap(([id, { callsBack }]) => (callsBack && this.#options.fallback ? [id] : []))
  }

  /** Whether the server has a connection to this one, and so is running. */
  isConnected(nodeId: string): boolean {
    return this.#waiting.has(nodeId)
  }

  /** Lets the server at the other end call this one back, for as long as the connection lasts. */
  waitAt(connection: PeerConnection): void {
    const { dialer, adopt, fallback } = this.#options
    const { address, identity } = connection.remote
    const callBack = async (message: unknown) => {
      const { id, from } = callbackSchema.parse(message)
      const carrier = await dialer.at(address, { nodeId: identity.nodeId })
      adopt(openStream(carrier, { callback: id }, `server ${from.name}`), { ...from, role: "server" })
    }
    // The server that asked notices a failure by its timeout. An older one ends the subscription.
    const ignore = () => {}
    connection.subscribe(CALLBACKS_METHOD, fallback, (message) => void callBack(message).catch(ignore), ignore)
  }

  /** `via`: a server at which the other one waits; the other one itself if it waits here. Errors: as `ConnectServer`. */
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

  /** Serves CALLBACKS_METHOD. */
  acceptWaiting(callsBack: unknown, context: CallContext, publisher: Publisher): void {
    const { nodeId } = serverOf(context)
    this.#waiting.set(nodeId, { publisher, callsBack: callsBack === true })
    publisher.onClose(() => this.#waiting.get(nodeId)?.publisher === publisher && this.#waiting.delete(nodeId))
  }

  /** Serves STREAM_METHOD. */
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

  /** Receives a post of STREAM_POST_KIND. */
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
