/**
 * Exchanges hello messages with active peers inside the tunnel. Hellos show whether small and full-size packets pass,
 * make WireGuard replace a session that the peer has lost, and carry what NAT traversal needs.
 *
 * Hellos also confirm a new session. A node that has seen no session on its device may recreate the peer
 * (`HandshakeTurns`), and so end a session that began just after the reading. Therefore a node sends no hello, and no
 * answer, until it has seen a session. Only an answer confirms a session, which can work in one direction alone.
 *
 * At the end of a key rotation the routes still lead to the standby device, so hellos are bound to the main device.
 * If that lasts, further hellos follow the routes, so that data arrives on a working path also while it is idle.
 */
import type { Clock } from "../../base/clock.ts"
import { IDLE_FULL_CHECK_MS } from "../../base/limits.ts"
import { TUNNEL_DEVICE } from "../../model/tunnel/addresses.ts"
import type { Topology, TunnelPeer } from "../../overlay/tunnel/topology.ts"
import type { DeviceSync } from "./device-sync.ts"
import { HANDSHAKE_BYTES } from "./handshake-turns.ts"
import { hasFinalKeys } from "./key-rotation.ts"
import { decodeHello, encodeHello, type Hello } from "./messages.ts"
import type { PathFinder } from "./path-finder.ts"

/** The time between hellos. Ticks are a second apart, so this and the retry interval end shortly before a tick. */
const HELLO_INTERVAL_MS = 8_900
/** Hello interval after an unanswered hello, and during NAT traversal. */
const HELLO_RETRY_MS = 900
/** A path counts as broken after this many consecutive unanswered hellos. */
const HELLOS_LOST_MAX = 4
/** The size of the VXLAN and Ethernet headers. A full-size hello is this much larger than the network's MTU. */
const FRAME_HEADER_BYTES = 22
/** The time between hellos over the standby device. It is shorter than the time in which a path turns broken. */
const STANDBY_INTERVAL_MS = 2_000
/** The size of a hello over the standby device, and of its answer. Only more bytes than a handshake's count as data. */
const STANDBY_HELLO_BYTES = HANDSHAKE_BYTES.initiation

export interface HelloExchangeOptions {
  main: Pick<DeviceSync, "peers" | "hasSession">
  finder: Pick<PathFinder, "needsHellos" | "makeOffer" | "takeHello" | "countOwnPacket" | "hasTrafficSince">
  isOnStandby: (nodeId: string) => boolean
  /** Requests a reconcile of the tunnel, and resolves after a reconcile that began after the call. */
  wake: () => Promise<void>
  /** Sends to a tunnel address, through `device` if it is given. Never throws. */
  send: (address: string, payload: Uint8Array, device?: string) => void
  clock: Clock
}

interface Series {
  sentAt: number
  lost: number
}

interface Exchange {
  mtu: number
  /** The result of `endsOf`. When it changes, the former session is lost. */
  ends: string
  /** The value of `onMain` in this node's hellos. */
  onMain?: boolean
  small: Series
  full: Series
  /** The peer's endpoint when the last full-size hello was sent. A lost hello clears it, which ends the idle state. */
  fullSentTo?: string | null
  /** Whether any hello has arrived from the peer. `isConfirmed` says whether an answer has arrived. */
  hasReceived: boolean
  isConfirmed: boolean
  answeredAt?: number
  gapAt?: number
}

export class HelloExchange {
  #topology: Topology | null = null
  #byAddress = new Map<string, TunnelPeer>()
  /** The state of the exchange with each peer to which this node sends hellos, by node id. */
  #exchanges = new Map<string, Exchange>()
  /** When the next hello over the standby device is due, by node id. */
  #standbyDue = new Map<string, number>()

  constructor(private readonly deps: HelloExchangeOptions) {}

  /** Returns which packets to or from the peer are lost, according to the hellos, or null if none are. */
  loss(nodeId: string): "all" | "full-size" | null {
    const exchange = this.#exchanges.get(nodeId)
    if (!exchange) return null
    if (exchange.small.lost > HELLOS_LOST_MAX) return "all"
    return exchange.full.lost > HELLOS_LOST_MAX ? "full-size" : null
  }

  /** Whether the last full-size hello was answered. */
  passesFullSize(nodeId: string): boolean {
    const full = this.#exchanges.get(nodeId)?.full
    return full !== undefined && full.lost === 0 && Number.isFinite(full.sentAt)
  }

  /** Whether this node sends hellos to the peer and has not yet received any hello from it. */
  awaitsFirstHello(nodeId: string): boolean {
    return this.#exchanges.get(nodeId)?.hasReceived === false
  }

  /**
   * Whether the peer has answered a hello, which shows that it keeps the session. Until a rotation has changed the keys
   * of the main devices, the standby device may carry the answer.
   */
  isConfirmed(nodeId: string): boolean {
    return this.#exchanges.get(nodeId)?.isConfirmed ?? false
  }

  /** Like `isConfirmed`, but only for the keys that the topology has for both ends. */
  isConfirmedFor(topology: Topology, peer: TunnelPeer): boolean {
    const exchange = this.#exchanges.get(peer.id)
    return exchange?.ends === endsOf(topology, peer) && exchange.isConfirmed
  }

  /** Returns when the peer last answered a hello, on the monotonic clock. */
  answeredAt(nodeId: string): number | undefined {
    return this.#exchanges.get(nodeId)?.answeredAt
  }

  /** Returns when the peer last answered a hello that had to be repeated, on the monotonic clock. */
  gapAt(nodeId: string): number | undefined {
    return this.#exchanges.get(nodeId)?.gapAt
  }

  /** Returns when this node last sent a full-size hello to the peer, on the monotonic clock. */
  fullSentAt(nodeId: string): number | undefined {
    return this.#exchanges.get(nodeId)?.full.sentAt
  }

  /** True if a hello was repeated, so that the next tick should come soon. */
  get isRetrying(): boolean {
    return this.#exchanges.values().some(({ small, full }) => small.lost > 1 || full.lost > 1)
  }

  tick(topology: Topology): void {
    const { main, finder } = this.deps
    if (topology !== this.#topology)
      this.#byAddress = new Map(topology.peers.map((peer) => [peer.tunnel.address, peer]))
    this.#topology = topology
    const before = this.#exchanges
    this.#exchanges = new Map()
    for (const peer of topology.peers) {
      if (!peer.active || !peer.alive || !main.hasSession(peer.tunnel.publicKey)) continue
      const known = before.get(peer.id)
      const ends = endsOf(topology, peer)
      const exchange = known?.mtu === peer.mtu && known.ends === ends ? known : newExchange(peer.mtu, ends)
      const isRotating = topology.self.tunnel?.nextKey || peer.tunnel.nextKey
      exchange.onMain = isRotating ? hasFinalKeys(topology, peer) : undefined
      this.#exchanges.set(peer.id, exchange)
      this.#ask(peer, exchange, finder.needsHellos(peer.id))
    }
    this.#askOnStandby(topology.peers)
  }

  /** Sends hellos to the peers that are routed over the standby device, unless their usual hellos take that way. */
  #askOnStandby(peers: readonly TunnelPeer[]): void {
    const now = this.deps.clock.monotonic()
    const before = this.#standbyDue
    this.#standbyDue = new Map()
    for (const peer of peers) {
      if (!this.deps.isOnStandby(peer.id) || !peer.alive || this.#exchanges.get(peer.id)?.onMain === false) continue
      const due = before.get(peer.id) ?? now + STANDBY_INTERVAL_MS
      this.#standbyDue.set(peer.id, now < due ? due : now + STANDBY_INTERVAL_MS)
      // Only the answer to a `full` hello is as large as that hello.
      if (now >= due) this.#send(peer, { kind: "ask", full: true, onMain: false }, STANDBY_HELLO_BYTES)
    }
  }

  /**
   * Sends the hellos that are due. Full-size hellos are sent, and counted as lost, only while small hellos pass. They are
   * rare on an idle path.
   */
  #ask(peer: TunnelPeer, exchange: Exchange, isUrgent: boolean): void {
    const { main, finder, clock } = this.deps
    const { small, full, onMain } = exchange
    const endpoint = main.peers.get(peer.tunnel.publicKey)?.endpoint
    const isIdle = full.lost === 0 && endpoint === exchange.fullSentTo && !finder.hasTrafficSince(peer.id, full.sentAt)
    const mayWait = isIdle && clock.monotonic() - full.sentAt < IDLE_FULL_CHECK_MS
    if (peer.mtu > 0 && small.lost === 0 && !mayWait && this.#takeTurn(full, false)) {
      exchange.fullSentTo = endpoint
      this.#send(peer, { kind: "ask", full: true, onMain }, peer.mtu + FRAME_HEADER_BYTES)
    }
    if (this.#takeTurn(small, isUrgent || full.lost > 1)) this.#send(peer, { kind: "ask", full: false, onMain })
    if (small.lost > 1) exchange.fullSentTo = undefined
  }

  #takeTurn(series: Series, isUrgent: boolean): boolean {
    const now = this.deps.clock.monotonic()
    if (now - series.sentAt < (isUrgent || series.lost > 0 ? HELLO_RETRY_MS : HELLO_INTERVAL_MS)) return false
    series.sentAt = now
    series.lost++
    return true
  }

  receive(bytes: Uint8Array, source: string): void {
    const peer = this.#byAddress.get(source)
    const hello = peer && decodeHello(bytes)
    if (!peer || !hello) return
    this.deps.finder.takeHello(peer.id, hello, bytes.length)
    // The answer to a hello of `#askOnStandby` counts for no exchange.
    if (hello.kind === "answer" && hello.full && bytes.length === STANDBY_HELLO_BYTES) return
    const exchange = this.#exchangeOf(peer, hello)
    if (exchange) exchange.hasReceived = true
    if (hello.kind === "ask") void this.#answer(peer, hello, bytes.length)
    else if (exchange && this.deps.main.hasSession(peer.tunnel.publicKey)) {
      exchange.answeredAt = this.deps.clock.monotonic()
      if (exchange.isConfirmed && exchange.small.lost > 1) exchange.gapAt = exchange.answeredAt
      exchange.isConfirmed = true
      exchange[hello.full ? "full" : "small"].lost = 0
    }
  }

  /** Returns the exchange for which the hello counts. A hello of the standby device says nothing about the main one. */
  #exchangeOf(peer: TunnelPeer, { onMain }: Hello): Exchange | undefined {
    const exchange = this.#exchanges.get(peer.id)
    return exchange?.onMain && onMain === false ? undefined : exchange
  }

  async #answer(peer: TunnelPeer, ask: Hello, askedBytes: number): Promise<void> {
    const { main, wake } = this.deps
    const { full, onMain, offer } = ask
    // `hasSession` would be wrong here: while this node's key changes, the peer's hellos use the standby device.
    const hasReadNone = () => main.peers.get(peer.tunnel.publicKey)?.lastHandshake === 0
    const isAskDue = !full && this.#exchanges.get(peer.id)?.isConfirmed === false
    if (hasReadNone()) await wake()
    if (hasReadNone()) return
    // `wake` may have created the exchange only now. Record the peer's hello in the exchange, so that this node does
    // not replace a WireGuard session in which it has already answered.
    const exchange = this.#exchangeOf(peer, ask)
    if (exchange) exchange.hasReceived = true
    this.#send(peer, { kind: "answer", full, onMain, offer }, full ? askedBytes : 0)
    // Ask again at once: this node's hello may have come before the peer was ready, and an attach waits for the answer.
    if (isAskDue && exchange) this.#send(peer, { kind: "ask", full: false, onMain: exchange.onMain })
  }

  /** An answer is passed with the peer's offer, which this node's offer replaces. */
  #send(peer: TunnelPeer, hello: Hello, bytes = 0): void {
    const { finder, send } = this.deps
    const message = hello.full ? hello : { ...hello, offer: finder.makeOffer(peer.id, hello.offer !== undefined) }
    const payload = encodeHello(message, bytes)
    finder.countOwnPacket(peer.id, payload.length)
    send(peer.tunnel.address, payload, hello.onMain ? TUNNEL_DEVICE : undefined)
  }
}

/** Identifies the two ends of a session: both keys, and the instance of the peer's device. */
function endsOf({ self }: Topology, { tunnel }: TunnelPeer): string {
  return `${self.tunnel?.publicKey} ${tunnel.publicKey} ${tunnel.instance}`
}

function newExchange(mtu: number, ends: string): Exchange {
  const newSeries = () => ({ sentAt: Number.NEGATIVE_INFINITY, lost: 0 })
  return {
    mtu,
    ends,
    small: newSeries(),
    full: newSeries(),
    hasReceived: false,
    isConfirmed: false,
  }
}
