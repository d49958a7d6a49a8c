/**
 * The listening side of a session: waits for the greeting, then passes calls and subscriptions to the handler together
 * with the peer's identity. A peer without a certificate may only join.
 */
import { AssertionError } from "../../base/assert.ts"
import { asOvlError, OvlError } from "../../base/errors.ts"
import { Channel, type Wire } from "./channel.ts"
import { type Frame, FrameType } from "./frames.ts"
import {
  checkGreeting,
  checkVersion,
  type Greeting,
  createGreeting,
  historyInGreeting,
  historyOf,
  historyRefusal,
  parseGreeting,
} from "./greeting.ts"
import { KEEPALIVE_MAX_MS } from "./peer-limits.ts"
import type {
  CallContext,
  ClusterIdentity,
  ListenOptions,
  PeerIdentity,
  PeerLimits,
  Publisher,
  SendPriority,
} from "../peer.ts"
import { SendWindow } from "./send-window.ts"
import {
  answerDropped,
  encodeError,
  peerBusy,
  protocolViolation,
  serverStarting,
  serverSuperseded,
} from "./session-errors.ts"
import type { Clock } from "../../base/clock.ts"

/** The shortest keep-alive interval that a peer may request. */
const KEEPALIVE_ASKED_MIN_MS = 50

/** The only methods that a peer without a certificate may call. */
export const JOIN_METHOD = "join"
export const PROVE_TOKEN_METHOD = "cluster/proveToken"

export interface ServerSessionOptions {
  wire: Wire
  peer: PeerIdentity | null
  listen: ListenOptions
  limits: PeerLimits
  clock: Clock
  /** Called when the peer's greeting was accepted, with the address that the peer says it dialled. */
  onWelcome: (dialled: string | undefined) => void
  onClosed: (error?: OvlError) => void
}

export class ServerSession {
  readonly #channel: Channel
  readonly #window: SendWindow
  readonly #context: CallContext
  #open = false
  readonly #calls = new Set<number>()
  #callBytes = 0
  /** The keep-alive interval is the shorter one of these two. */
  readonly #keepAlive = { askedMs: KEEPALIVE_MAX_MS, maxMs: KEEPALIVE_MAX_MS }
  readonly #publishers = new Map<number, ChannelPublisher>()

  constructor(private readonly options: ServerSessionOptions) {
    this.#context = {
      peer: options.peer,
      address: options.wire.address,
      binding: options.wire.binding,
      limitKeepAlive: (maxMs) => this.#changeKeepAlive({ maxMs }),
    }
    const { limits, clock } = options
    this.#channel = new Channel(options.wire, {
      limits,
      clock,
      receiveMaxBytes: options.peer ? limits.frameMaxBytes : limits.unauthenticatedFrameMaxBytes,
      onFrame: (frame) => this.#frame(frame),
      onClosed: (error) => this.#closed(error),
    })
    this.#window = new SendWindow(limits)
    this.#channel.onDrain(() => this.#window.drained())
  }

  close(error?: OvlError): void {
    this.#channel.close(error)
  }

  #frame(frame: Frame): void {
    if (!this.#open) this.#receiveGreeting(frame)
    else if (frame.type === FrameType.post) this.#receivePost(frame)
    else if (frame.type === FrameType.call) this.#call(frame)
    else if (frame.type === FrameType.subscribe) this.#subscribe(frame)
    else if (frame.type === FrameType.unsubscribe) this.#publishers.get(frame.id)?.finish()
    else if (frame.type === FrameType.keepAlive) this.#changeKeepAlive({ askedMs: frame.id })
    else this.#channel.close(protocolViolation(`unexpected frame type ${frame.type} from the connecting side`))
  }

  #changeKeepAlive(change: { askedMs: number } | { maxMs: number }): void {
    const { askedMs, maxMs } = Object.assign(this.#keepAlive, change)
    const minMs = Math.min(KEEPALIVE_ASKED_MIN_MS, this.options.limits.keepAliveMs)
    this.#channel.keepAliveEvery(Math.min(Math.max(askedMs, minMs), maxMs))
  }

  #receiveGreeting(frame: Frame): void {
    const greeting = frame.type === FrameType.hello ? parseGreeting(frame.body) : null
    const refusal = greeting === null ? protocolViolation("the first frame is not a greeting") : this.#refusal(greeting)
    if (refusal) {
      this.#channel.close(refusal)
      return
    }
    this.#open = true
    const { keepAliveMs } = this.options.limits
    this.#changeKeepAlive({ askedMs: Math.min(greeting?.keepAliveMs ?? keepAliveMs, keepAliveMs) })
    const advertised = this.options.peer === null ? this.options.listen.advertised?.() : undefined
    const welcome = {
      ...createGreeting(this.#clusterForPeer()),
      advertised,
      changesKeepAlive: true,
      keepAliveMaxMs: KEEPALIVE_MAX_MS,
    }
    this.#channel.send(FrameType.welcome, 0, welcome)
    this.options.onWelcome(greeting?.dialled)
  }

  #refusal(greeting: Greeting): OvlError | null {
    const { peer, listen } = this.options
    const isInCluster = peer === null || (listen.isInCluster?.(peer.nodeId, peer.role) ?? true)
    // A removed node is not reported for its version, because no upgrade brings it back.
    const tooOld = checkVersion(greeting, peer, isInCluster ? listen.cluster : null)
    if (tooOld) return isInCluster ? tooOld : notMember(peer)
    if (peer?.role === "server" && greeting.clusterId === listen.cluster.clusterId)
      listen.cluster.witness?.met({ ...historyInGreeting(greeting), identity: peer, address: null })
    const stopped = this.#refusalOfStoppedServer()
    if (stopped) return stopped
    if (peer === null && greeting.clusterId === null) return null
    const mismatch = checkGreeting(greeting, this.#clusterForPeer(), peer?.role === "client" ? "lower" : "equal")
    if (mismatch) return mismatch
    if (isInCluster === "unknown") return serverStarting()
    return isInCluster ? null : notMember(peer)
  }

  /** Returns the cluster identity to use with this peer. The list of recoveries is included only for a server. */
  #clusterForPeer(): ClusterIdentity {
    const { peer, listen } = this.options
    return peer?.role === "server" ? listen.cluster : { ...listen.cluster, witness: undefined }
  }

  /**
   * Returns the refusal for every peer if a recovery elsewhere has superseded this server, else null. The refusal for
   * another server includes the recovery history, from which that server learns of the recovery too.
   */
  #refusalOfStoppedServer(): OvlError | null {
    const { peer, listen } = this.options
    const history = historyOf(listen.cluster)
    const recovery = history.recoveries.find(({ epoch }) => epoch > history.recoveryEpoch)
    if (!recovery) return null
    const error = serverSuperseded(recovery)
    return peer?.role === "server" ? historyRefusal(error.message, history) : error
  }

  /** Passes a post to the handler. A post has no response, so an error closes the session. */
  #receivePost(frame: Frame): void {
    const { handler } = this.options.listen
    if (this.#context.peer === null || handler.posted === undefined) {
      this.#channel.close(protocolViolation("posts from this node are not accepted"))
      return
    }
    try {
      handler.posted(frame.id, frame.body as Uint8Array, this.#context)
    } catch (thrown) {
      this.#channel.close(this.#handlerError(thrown, "taking a post"))
    }
  }

  #call(frame: Frame): void {
    if (this.#calls.has(frame.id)) {
      this.#channel.close(protocolViolation(`duplicate call id ${frame.id}`))
      return
    }
    const refused = this.#whyRefused(frame) ?? this.#tooManyCalls(frame)
    if (refused) this.#fail(FrameType.failure, frame.id, refused)
    else this.#runCall(frame, frame.body as Request)
  }

  #tooManyCalls(frame: Frame): OvlError | null {
    const { limits } = this.options
    const callsMax = this.#context.peer ? limits.callsMax : 1
    if (this.#calls.size >= callsMax) return peerBusy("too many calls in progress")
    return this.#callBytes + frame.length > limits.queueMaxBytes
      ? peerBusy("the calls in progress use too much memory")
      : null
  }

  #runCall({ id, length }: Frame, request: Request): void {
    this.#calls.add(id)
    this.#callBytes += length
    const done = () => {
      this.#calls.delete(id)
      this.#callBytes -= length
    }
    this.#callAndWaitForRoom(request).then(
      (answer) => {
        done()
        this.#answer(id, answer)
      },
      (thrown) => {
        done()
        this.#fail(FrameType.failure, id, this.#handlerError(thrown, request.method))
      },
    )
  }

  /**
   * Calls the handler, then waits for room in the send queue if the answer is a byte array, as the store's answers are.
   * Other answers do not wait, because their size is unknown until they are encoded.
   */
  async #callAndWaitForRoom({ method, params }: Request): Promise<unknown> {
    const answer = await this.options.listen.handler.call(method, params, this.#context)
    if (!(answer instanceof Uint8Array)) return answer
    await this.#window.wait(answer.length, "high").catch((error) => {
      throw answerDropped(error)
    })
    return answer
  }

  #answer(id: number, answer: unknown): void {
    try {
      this.#channel.send(FrameType.answer, id, answer)
    } catch (thrown) {
      this.#fail(FrameType.failure, id, asOvlError(thrown, "answering"))
    }
  }

  #subscribe(frame: Frame): void {
    if (this.#publishers.has(frame.id)) {
      this.#channel.close(protocolViolation(`duplicate subscription id ${frame.id}`))
      return
    }
    const full = this.#publishers.size >= this.options.limits.subscriptionsMax
    const refused = this.#whyRefused(frame) ?? (full ? peerBusy("too many subscriptions") : null)
    if (refused) this.#fail(FrameType.end, frame.id, refused)
    else this.#publish(frame.id, frame.body as Request)
  }

  #publish(id: number, { method, params }: Request): void {
    const publisher = new ChannelPublisher(this.#channel, this.#window, id, () => this.#publishers.delete(id))
    this.#publishers.set(id, publisher)
    try {
      this.options.listen.handler.subscribe(method, params, this.#context, publisher)
    } catch (thrown) {
      publisher.end(this.#handlerError(thrown, method))
    }
  }

  /** Why a request is refused before it reaches the handler, or null. */
  #whyRefused(frame: Frame): OvlError | null {
    const { method } = (frame.body ?? {}) as Partial<Request>
    if (typeof method !== "string") return protocolViolation("a request without a method")
    if (this.#context.peer !== null) return null
    if ([JOIN_METHOD, PROVE_TOKEN_METHOD].includes(method) && frame.type === FrameType.call) return null
    return new OvlError("certificate_required", `${method}: only nodes of the cluster may call it`, {
      hint: "join the cluster first: ovl join SERVER --token TOKEN",
    })
  }

  #fail(type: FrameType, id: number, error: OvlError): void {
    this.#channel.send(type, id, encodeError(error))
  }

  /**
   * Converts what a handler threw into the error for the peer. A failed assertion is also rethrown, so that it ends the
   * process as everywhere else.
   */
  #handlerError(thrown: unknown, method: string): OvlError {
    if (thrown instanceof AssertionError) {
      queueMicrotask(() => {
        throw thrown
      })
    }
    const error = asOvlError(thrown, method)
    if (error.code === "internal") {
      this.options.listen.log?.error("request failed", {
        method,
        peer: this.#context.peer?.name ?? this.#channel.address,
        error: error.message,
      })
    }
    return error
  }

  #closed(error?: OvlError): void {
    for (const publisher of [...this.#publishers.values()]) publisher.finish()
    this.options.onClosed(error)
  }
}

interface Request {
  method: string
  params: unknown
}

class ChannelPublisher implements Publisher {
  #live = true
  readonly #onClose: (() => void)[] = []

  constructor(
    private readonly channel: Channel,
    private readonly window: SendWindow,
    private readonly id: number,
    private readonly forget: () => void,
  ) {}

  send(message: unknown): void {
    if (!this.#live) return
    try {
      this.channel.send(FrameType.message, this.id, message)
    } catch (thrown) {
      this.end(asOvlError(thrown, "sending a message"))
    }
  }

  waitForRoom(bytes: number, priority: SendPriority): Promise<void> {
    return this.window.wait(bytes, priority, this)
  }

  end(error?: OvlError): void {
    if (!this.#live) return
    this.channel.send(FrameType.end, this.id, error === undefined ? undefined : encodeError(error))
    this.finish()
  }

  onClose(callback: () => void): void {
    if (this.#live) this.#onClose.push(callback)
    else callback()
  }

  /** Ends the subscription without sending anything. */
  finish(): void {
    if (!this.#live) return
    this.#live = false
    this.forget()
    for (const callback of this.#onClose.splice(0)) callback()
  }
}

/** The error for a removed node, at connect or when its connections are closed. */
export function notMember(peer: PeerIdentity): OvlError {
  return new OvlError("not_member", `node ${peer.name}: no longer in the cluster`, {
    hint: "it was removed or has left; join it again with a new token and an empty data directory",
  })
}
