/**
 * Finds direct paths between nodes behind NAT while their traffic flows through the relay. Probes leave from
 * WireGuard's own port, so they get its mapping at the NAT. A path is used while probes return over it.
 */
import { randomHex } from "../../base/random.ts"
import { TUNNEL_PORT } from "../../model/tunnel/addresses.ts"
import { formatEndpoint } from "../../model/tunnel/wireguard.ts"
import { initiates, needsTraversal, type Topology, type TunnelPeer } from "../../overlay/tunnel/topology.ts"
import type { AgentContext } from "../components.ts"
import { decodeProbe, encodeProbe, isCandidate, type Offer, type PathProbe } from "./messages.ts"

const PROBE_INTERVAL_MS = 700
/** A direct path is given up after this many probes without an answer. */
export const PROBES_LOST_MAX = 2
/** An older answer proves nothing, and may be a replay. */
const ANSWER_AGE_MAX_MS = 5_000
export const SEARCH_MS = 8_000
/** Longer than the 30 s for which a Linux NAT remembers an unanswered packet. */
export const SEARCH_PAUSE_MS = 45_000
/**
 * TTL of hole-punching packets: they pass the local NAT and expire before the peer's. At a Linux NAT, an inbound packet
 * that precedes the first outbound one would occupy the port that the peer needs.
 */
const OPENING_TTL = 2

export interface NatTraversalOptions extends Pick<AgentContext, "nodeId" | "clock" | "random"> {
  /** Sends from WireGuard's port. Never throws. */
  send: (endpoint: string, payload: Uint8Array, ttl?: number) => void
  /** Called when a direct path was found. */
  onFound: () => void
}

interface Pair {
  /** This node repeats the search; the other follows. */
  leads: boolean
  secret: string
  offer: Offer | null
  direct: string | null
  lostProbes: number
  probedAt: number
  searchUntil: number
}

export class NatTraversal {
  readonly #o: NatTraversalOptions
  /** By node id. */
  #pairs = new Map<string, Pair>()
  #localEndpoint = ""
  #publicEndpoint: string | null = null

  constructor(options: NatTraversalOptions) {
    this.#o = options
  }

  get hasPairs(): boolean {
    return this.#pairs.size > 0
  }

  directEndpoint(nodeId: string): string | null {
    return this.#pairs.get(nodeId)?.direct ?? null
  }

  /** Whether offers should be exchanged with the peer now. */
  isSearching(nodeId: string): boolean {
    const pair = this.#pairs.get(nodeId)
    if (!pair) return false
    return pair.offer === null || (pair.direct === null && this.#o.clock.monotonic() < pair.searchUntil)
  }

  /**
   * Call at least once a second. `endpointOf` returns the endpoint configured on the device, so that a direct path
   * survives a daemon restart.
   */
  tick(topology: Topology, endpointOf: (peer: TunnelPeer) => string | null): void {
    const peers = topology.peers.filter((peer) => peer.active && needsTraversal(topology, peer))
    const pairOf = (peer: TunnelPeer) =>
      this.#pairs.get(peer.id) ?? this.#newPair(initiates(topology, peer), endpointOf(peer))
    this.#pairs = new Map(peers.map((peer) => [peer.id, pairOf(peer)]))
    this.#localEndpoint = formatEndpoint(topology.self.address, TUNNEL_PORT)
    for (const pair of this.#pairs.values()) this.#check(pair)
  }

  #newPair(leads: boolean, endpoint: string | null): Pair {
    const direct = endpoint !== null && isCandidate(endpoint) ? endpoint : null
    const now = this.#o.clock.monotonic()
    const secret = randomHex(this.#o.random, 32)
    return { leads, secret, offer: null, direct, lostProbes: 0, probedAt: now, searchUntil: now + SEARCH_MS }
  }

  #check(pair: Pair): void {
    const now = this.#o.clock.monotonic()
    if (pair.direct === null) {
      if (pair.leads && now >= pair.searchUntil + SEARCH_PAUSE_MS) this.#search(pair)
    } else if (now - pair.probedAt >= PROBE_INTERVAL_MS) {
      pair.probedAt = now
      if (pair.lostProbes++ < PROBES_LOST_MAX) return this.#ask(pair, pair.direct)
      pair.direct = null
      this.#search(pair)
    }
  }

  #search(pair: Pair): void {
    pair.searchUntil = this.#o.clock.monotonic() + SEARCH_MS
  }

  /** Call with this node's endpoint as the relay observes it. */
  setPublicEndpoint(endpoint: string): void {
    if (endpoint === this.#publicEndpoint) return
    this.#publicEndpoint = endpoint
    for (const pair of this.#pairs.values()) this.#search(pair)
  }

  get #candidates(): string[] {
    if (this.#publicEndpoint === null) return []
    return [...new Set([this.#localEndpoint, this.#publicEndpoint])].filter(isCandidate)
  }

  /** The offer for a hello to the peer. During a search it first opens this node's NAT for the peer's candidates. */
  makeOffer(nodeId: string): Offer | undefined {
    const pair = this.#pairs.get(nodeId)
    if (!pair) return undefined
    const opened = this.isSearching(nodeId) ? (pair.offer?.candidates ?? []) : []
    for (const target of opened) this.#ask(pair, target, OPENING_TTL)
    return { secret: pair.secret, candidates: this.#candidates, opened }
  }

  takeOffer(nodeId: string, offer: Offer): void {
    const pair = this.#pairs.get(nodeId)
    if (!pair) return
    const isOpen = this.#publicEndpoint !== null && offer.opened.includes(this.#publicEndpoint)
    const isNew = offer.secret !== pair.offer?.secret || offer.candidates.join() !== pair.offer.candidates.join()
    if (isNew || (isOpen && !pair.leads)) this.#search(pair)
    pair.offer = offer
    if (isOpen) for (const target of offer.candidates) this.#ask(pair, target)
  }

  /** Call with each packet to WireGuard's port that begins like a probe. */
  receive(bytes: Uint8Array, source: string): void {
    const probe = decodeProbe(bytes, (nodeId) => this.#pairs.get(nodeId)?.secret)
    const pair = probe && this.#pairs.get(probe.from)
    if (!probe || !pair || !isCandidate(source)) return
    if (probe.kind === "answer") return this.#takeAnswer(pair, probe)
    this.#send(pair, source, { ...probe, kind: "answer" })
    // The source may be a mapping that the peer's NAT has made for this node alone.
    const now = this.#o.clock.monotonic()
    if (pair.direct !== null || now - pair.probedAt < PROBE_INTERVAL_MS) return
    pair.probedAt = now
    this.#ask(pair, source)
  }

  #takeAnswer(pair: Pair, { target, sentAt }: PathProbe): void {
    if (this.#o.clock.monotonic() - sentAt > ANSWER_AGE_MAX_MS) return
    if (pair.direct === null) {
      pair.direct = target
      this.#o.onFound()
    }
    if (target === pair.direct) pair.lostProbes = 0
  }

  #ask(pair: Pair, target: string, ttl?: number): void {
    this.#send(pair, target, { kind: "ask", target, sentAt: Math.floor(this.#o.clock.monotonic()) }, ttl)
  }

  #send({ offer }: Pair, endpoint: string, probe: Omit<PathProbe, "from">, ttl?: number): void {
    if (offer) this.#o.send(endpoint, encodeProbe({ ...probe, from: this.#o.nodeId }, offer.secret), ttl)
  }
}
