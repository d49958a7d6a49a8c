/**
 * Exchanges hellos with active peers inside the tunnel. They show whether small and full-size packets pass, make
 * WireGuard replace a session that the peer has lost, and carry what NAT traversal needs.
 *
 * They also confirm a new session. A node that has read no session may create its peer again (`HandshakeTurns`), and so
 * end one that began just after the reading. Therefore it sends no hello, and no answer, until it has read a session.
 * Only an answer confirms: a session can work in one direction alone.
 */
import type { Clock } from "../../base/clock.ts"
import type { Topology, TunnelPeer } from "../../overlay/tunnel/topology.ts"
import type { DeviceSync } from "./device-sync.ts"
import { decodeHello, encodeHello, type Hello, isCandidate } from "./messages.ts"
import type { PathFinder } from "./path-finder.ts"

/** Ticks are a second apart, so both intervals end shortly before one. */
const HELLO_INTERVAL_MS = 8_900
/** Hello interval after an unanswered hello, and during NAT traversal. */
const HELLO_RETRY_MS = 900
/** A path counts as broken after this many consecutive unanswered hellos. */
const HELLOS_LOST_MAX = 4
/** VXLAN and Ethernet headers: with them a hello is as large as a frame of the network's MTU. */
const FRAME_HEADER_BYTES = 22

export interface HelloExchangeOptions {
  main: Pick<DeviceSync, "peers" | "hasSession">
  finder: Pick<PathFinder, "needsHellos" | "makeOffer" | "takeHello" | "countHello">
  /** Resolves after a pass that began after the call. */
  wake: () => Promise<void>
  /** Sends to a tunnel address. Never throws. */
  send: (address: string, payload: Uint8Array) => void
  clock: Clock
}

interface Series {
  sentAt: number
  lost: number
}

interface Exchange {
  mtu: number
  /** Of the peer's device. A new one has lost the session. */
  instance: string
  small: Series
  full: Series
  /** Whether any hello has arrived, and whether an answer has. */
  hasReceived: boolean
  isConfirmed: boolean
}

export class HelloExchange {
  readonly #o: HelloExchangeOptions
  #topology: Topology | null = null
  #byAddress = new Map<string, TunnelPeer>()
  /** By node id, for the peers that are being asked. */
  #exchanges = new Map<string, Exchange>()

  constructor(options: HelloExchangeOptions) {
    this.#o = options
  }

  /** Which packets to or from the peer are lost. */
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

  /** Whether the peer was asked, and no hello of it has arrived. */
  awaitsFirstHello(nodeId: string): boolean {
    return this.#exchanges.get(nodeId)?.hasReceived === false
  }

  /** Whether the peer has shown that it keeps the session. During a change of keys, the standby device may carry its answer. */
  isConfirmed(nodeId: string): boolean {
    return this.#exchanges.get(nodeId)?.isConfirmed ?? false
  }

  /** True if a hello was repeated, so that the next tick should come soon. */
  get isRetrying(): boolean {
    return this.#exchanges.values().some(({ small, full }) => small.lost > 1 || full.lost > 1)
  }

  tick(topology: Topology): void {
    const { main, finder } = this.#o
    if (topology !== this.#topology)
      this.#byAddress = new Map(topology.peers.map((peer) => [peer.tunnel.address, peer]))
    this.#topology = topology
    const before = this.#exchanges
    this.#exchanges = new Map()
    for (const peer of topology.peers) {
      if (!peer.active || !peer.alive || !main.hasSession(peer.tunnel.publicKey)) continue
      const known = before.get(peer.id)
      const exchange = known?.mtu === peer.mtu && known.instance === peer.tunnel.instance ? known : newExchange(peer)
      this.#exchanges.set(peer.id, exchange)
      this.#ask(peer, exchange, finder.needsHellos(peer.id))
    }
  }

  /** A lost full-size hello counts only while small ones pass. */
  #ask(peer: TunnelPeer, { small, full }: Exchange, isUrgent: boolean): void {
    if (peer.mtu > 0 && small.lost === 0 && this.#takeTurn(full, false))
      this.#send(peer, { kind: "ask", full: true }, peer.mtu + FRAME_HEADER_BYTES)
    if (this.#takeTurn(small, isUrgent || full.lost > 1)) this.#send(peer, { kind: "ask", full: false })
  }

  #takeTurn(series: Series, isUrgent: boolean): boolean {
    const now = this.#o.clock.monotonic()
    if (now - series.sentAt < (isUrgent || series.lost > 0 ? HELLO_RETRY_MS : HELLO_INTERVAL_MS)) return false
    series.sentAt = now
    series.lost++
    return true
  }

  receive(bytes: Uint8Array, source: string): void {
    const peer = this.#byAddress.get(source)
    const hello = peer && decodeHello(bytes)
    if (!peer || !hello) return
    this.#o.finder.takeHello(peer.id, hello, bytes.length)
    const exchange = this.#exchanges.get(peer.id)
    if (exchange) exchange.hasReceived = true
    if (hello.kind === "ask") void this.#answer(peer, hello.full, bytes.length)
    else if (exchange && this.#o.main.hasSession(peer.tunnel.publicKey)) {
      exchange.isConfirmed = true
      exchange[hello.full ? "full" : "small"].lost = 0
    }
  }

  async #answer(peer: TunnelPeer, full: boolean, askedBytes: number): Promise<void> {
    const { main, wake } = this.#o
    // Not `hasSession`: during a change of this node's key, the peer's hellos come by the standby device.
    const hasReadNone = () => main.peers.get(peer.tunnel.publicKey)?.lastHandshake === 0
    const isAskDue = !full && this.#exchanges.get(peer.id)?.isConfirmed === false
    if (hasReadNone()) await wake()
    if (hasReadNone()) return
    // The pass may have begun the exchange. A session in which this node has answered must not be replaced.
    const exchange = this.#exchanges.get(peer.id)
    if (exchange) exchange.hasReceived = true
    this.#send(peer, { kind: "answer", full }, full ? askedBytes : 0)
    // This node's own hello may have come before the peer was ready, and an attach waits for the answer.
    if (isAskDue) this.#send(peer, { kind: "ask", full: false })
  }

  #send(peer: TunnelPeer, hello: Hello, bytes = 0): void {
    const { main, finder, send } = this.#o
    const endpoint = peer.nat ? main.peers.get(peer.tunnel.publicKey)?.endpoint : null
    const seen = endpoint && isCandidate(endpoint) ? endpoint : undefined
    const message = hello.full ? hello : { ...hello, seen, offer: finder.makeOffer(peer.id) }
    const payload = encodeHello(message, bytes)
    finder.countHello(peer.id, payload.length)
    send(peer.tunnel.address, payload)
  }
}

function newExchange({ mtu, tunnel }: TunnelPeer): Exchange {
  const newSeries = () => ({ sentAt: Number.NEGATIVE_INFINITY, lost: 0 })
  return {
    mtu,
    instance: tunnel.instance,
    small: newSeries(),
    full: newSeries(),
    hasReceived: false,
    isConfirmed: false,
  }
}
