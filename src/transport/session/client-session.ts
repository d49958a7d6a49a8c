/**
 * The connecting side of a session: sends the greeting, then tracks pending calls and open subscriptions. When the
 * connection ends, all of them end with its error.
 */
import type { Clock } from "../../base/clock.ts"
import { asOvlError, OvlError } from "../../base/errors.ts"
import { PEER_CALL_TIMEOUT_MS } from "../../base/limits.ts"
import { isHostPort } from "../address.ts"
import { Channel, type Wire } from "./channel.ts"
import { type Frame, FrameType } from "./frames.ts"
import { checkGreeting, checkVersion, type Greeting, createGreeting, parseGreeting } from "./greeting.ts"
import { peerLimits } from "./peer-limits.ts"
import type { ClusterIdentity, PeerConnection, PeerIdentity, PeerLimits, Subscription } from "../peer.ts"
import { decodeError, HistoryRefusal, peerBusy, peerClosed, protocolViolation } from "./session-errors.ts"

interface PendingCall {
  resolve: (value: unknown) => void
  reject: (error: OvlError) => void
  cancelTimer: () => void
}

interface OpenSubscription {
  onMessage: (message: unknown) => void
  onEnd: (error?: OvlError) => void
}

export interface ClientSessionOptions {
  wire: Wire
  identity: PeerIdentity
  /** The cluster that the server must belong to; null for a joining node, which does not know its cluster yet. */
  expect: ClusterIdentity | null
  limits: PeerLimits
  clock: Clock
}

/** Sends the greeting and resolves when the peer accepts it. Rejects with the refusal of either side. */
export function openSession(options: ClientSessionOptions): Promise<PeerConnection> {
  return new Promise((resolve, reject) => {
    const session = new ClientSession(options, () => resolve(session))
    session.onClose((error) => {
      if (error instanceof HistoryRefusal) tellWitness(options, error)
      reject(error ?? peerClosed(options.wire.address))
    })
  })
}

function tellWitness({ expect, identity, wire }: ClientSessionOptions, { history }: HistoryRefusal): void {
  expect?.witness?.met({ ...history, identity, address: isHostPort(wire.address) ? wire.address : null })
}

class ClientSession implements PeerConnection {
  readonly remote: PeerConnection["remote"]
  readonly #channel: Channel
  #open = false
  #keepAliveMaxMs: number | undefined
  #lastId = 0
  readonly #calls = new Map<number, PendingCall>()
  readonly #subscriptions = new Map<number, OpenSubscription>()
  readonly #onClose: ((error?: OvlError) => void)[] = []
  #closedBy: OvlError | undefined

  constructor(
    private readonly options: ClientSessionOptions,
    private readonly welcomed: () => void,
  ) {
    // `cluster` is a placeholder until the welcome arrives; callers do not see the session before then.
    const cluster = options.expect ?? { clusterId: "", recoveryEpoch: 0 }
    this.remote = { address: options.wire.address, identity: options.identity, cluster }
    this.#channel = new Channel(options.wire, {
      limits: options.limits,
      clock: options.clock,
      receiveMaxBytes: options.limits.frameMaxBytes,
      onFrame: (frame) => this.#frame(frame),
      onClosed: (error) => this.#closed(error),
    })
    const greeting = createGreeting(options.expect, options.limits.keepAliveMs)
    this.#channel.send(FrameType.hello, 0, { ...greeting, dialled: options.wire.address })
  }

  async call(method: string, params: unknown, options: { timeoutMs?: number } = {}): Promise<unknown> {
    this.#requireOpen()
    if (this.#calls.size >= this.options.limits.callsMax) throw peerBusy("too many pending calls")
    const id = this.#nextId()
    this.#channel.sendIfRoom(FrameType.call, id, { method, params })
    const timeoutMs = options.timeoutMs ?? PEER_CALL_TIMEOUT_MS
    return await new Promise((resolve, reject) => {
      // `send` closes the session when the peer is too slow.
      if (this.#channel.closed) return reject(this.#closedBy ?? peerClosed(this.remote.address))
      const cancelTimer = this.options.clock.after(timeoutMs, () => {
        this.#calls.delete(id)
        reject(this.#callTimeout(method, timeoutMs))
      })
      this.#calls.set(id, { resolve, reject, cancelTimer })
    })
  }

  subscribe(
    method: string,
    params: unknown,
    onMessage: (message: unknown) => void,
    onEnd: (error?: OvlError) => void,
  ): Subscription {
    const id = this.#nextId()
    let live = true
    try {
      this.#requireOpen()
      if (this.#subscriptions.size >= this.options.limits.subscriptionsMax) throw peerBusy("too many subscriptions")
      this.#channel.sendIfRoom(FrameType.subscribe, id, { method, params })
      // Sending closes the session when the peer is too slow.
      this.#requireOpen()
      this.#subscriptions.set(id, { onMessage, onEnd })
    } catch (thrown) {
      // Call `onEnd` asynchronously, as for every other end, so that the caller has the subscription by then.
      queueMicrotask(() => live && onEnd(asOvlError(thrown, `subscribing to ${method}`)))
    }
    return {
      close: () => {
        live = false
        if (this.#subscriptions.delete(id)) this.#channel.send(FrameType.unsubscribe, id, undefined)
      },
    }
  }

  post(kind: number, bytes: Uint8Array, atOnce = false): void {
    this.#channel.send(FrameType.post, kind, bytes, atOnce)
  }

  keepAliveEvery(wantedMs: number): void {
    const ms = Math.min(wantedMs, this.#keepAliveMaxMs ?? peerLimits().keepAliveMs)
    this.#channel.send(FrameType.keepAlive, ms, undefined)
    this.#channel.keepAliveEvery(ms)
  }

  flush(): void {
    this.#channel.flush()
  }

  pendingBytes(): number {
    return this.#channel.pendingBytes()
  }

  onDrain(callback: () => void): void {
    this.#channel.onDrain(callback)
  }

  close(): void {
    this.#channel.close()
  }

  onClose(callback: (error?: OvlError) => void): void {
    if (this.#channel.closed) callback(this.#closedBy)
    else this.#onClose.push(callback)
  }

  #frame(frame: Frame): void {
    if (!this.#open) this.#welcome(frame)
    else if (frame.type === FrameType.answer) this.#takeCall(frame.id)?.resolve(frame.body)
    else if (frame.type === FrameType.failure) this.#takeCall(frame.id)?.reject(decodeError(frame.body))
    else if (frame.type === FrameType.message) this.#subscriptions.get(frame.id)?.onMessage(frame.body)
    else if (frame.type === FrameType.end) this.#ended(frame)
    else this.#channel.close(protocolViolation(`unexpected frame type ${frame.type} from the listening side`))
  }

  #welcome(frame: Frame): void {
    const greeting = frame.type === FrameType.welcome ? parseGreeting(frame.body) : null
    const refusal = this.#refusal(greeting)
    if (refusal !== null) return this.#channel.close(refusal)
    const { clusterId, recoveryEpoch } = greeting ?? {}
    this.remote.cluster = { clusterId: clusterId ?? "", recoveryEpoch: recoveryEpoch ?? 0 }
    this.remote.advertised = greeting?.advertised
    this.#keepAliveMaxMs = greeting?.keepAliveMaxMs
    this.#open = true
    this.welcomed()
  }

  #refusal(greeting: Greeting | null): OvlError | null {
    if (greeting === null) return protocolViolation("no welcome in response to the greeting")
    const { expect } = this.options
    const tooOld = checkVersion(greeting, this.remote.identity, expect ?? null)
    if (tooOld || !expect) return tooOld
    try {
      // A server accepts only clients with a lower recovery epoch, so a higher one means that this node is a client.
      return checkGreeting(greeting, expect, "higher")
    } catch (error) {
      // The check reads the store, which a stopping daemon may have closed since it dialled.
      return asOvlError(error)
    }
  }

  /** Removes and returns a pending call. Returns undefined if the call has timed out before its answer arrived. */
  #takeCall(id: number): PendingCall | undefined {
    const pending = this.#calls.get(id)
    if (pending === undefined) return undefined
    this.#calls.delete(id)
    pending.cancelTimer()
    return pending
  }

  #ended(frame: Frame): void {
    const subscription = this.#subscriptions.get(frame.id)
    this.#subscriptions.delete(frame.id)
    subscription?.onEnd(frame.body === undefined ? undefined : decodeError(frame.body))
  }

  #requireOpen(): void {
    if (this.#channel.closed) throw this.#closedBy ?? peerClosed(this.remote.address)
  }

  #closed(error?: OvlError): void {
    this.#closedBy = error
    const why = this.#errorOfPending(error)
    for (const id of [...this.#calls.keys()]) this.#takeCall(id)?.reject(why)
    const subscriptions = [...this.#subscriptions.values()]
    this.#subscriptions.clear()
    for (const subscription of subscriptions) subscription.onEnd(why)
    for (const callback of this.#onClose.splice(0)) callback(error)
  }

  /**
   * Returns the error for calls that were pending when the connection closed. `peer_too_slow` becomes `peer_closed`,
   * because callers take only `peer_closed` and `peer_timeout` to mean that a request may have been carried out.
   */
  #errorOfPending(error?: OvlError): OvlError {
    if (!error) return peerClosed(this.remote.address, "this node closed the connection")
    return error.code === "peer_too_slow" ? peerClosed(this.remote.address, "the peer is too slow") : error
  }

  #callTimeout(method: string, timeoutMs: number): OvlError {
    const message = `call ${method} to ${this.remote.address}: no answer within ${timeoutMs} ms`
    return new OvlError("peer_timeout", message, {
      hint: "it may still be carried out: check the result before you repeat it",
    })
  }

  #nextId(): number {
    do {
      this.#lastId = this.#lastId >= 0xffff_ffff ? 1 : this.#lastId + 1
    } while (this.#calls.has(this.#lastId) || this.#subscriptions.has(this.#lastId))
    return this.#lastId
  }
}
