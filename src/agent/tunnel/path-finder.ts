/**
 * Finds the endpoint of each peer by authenticated probes: direct, through a relay, or over a TLS link. Probes leave from
 * WireGuard's own port, so they meet the same firewalls and get its mapping at a NAT. With nodes of version 0.2, only two
 * nodes behind NAT probe, for a direct path, and their secrets come with the offers.
 */
import { Timer } from "../../base/clock.ts"
import { randomHex } from "../../base/random.ts"
import type { SendOptions } from "../../kernel/kernel.ts"
import { candidateAddresses } from "../../model/node-addresses.ts"
import {
  isInTunnelRange,
  isLinkEndpoint,
  isRelayed,
  relayedAddress,
  STANDBY_PORT,
  TUNNEL_PORT,
} from "../../model/tunnel/addresses.ts"
import { formatEndpoint, type ObservedPeer } from "../../model/tunnel/wireguard.ts"
import { initiates, needsTraversal, relayOf, type Topology, type TunnelPeer } from "../../overlay/tunnel/topology.ts"
import { hostOf } from "../../transport/address.ts"
import type { AgentContext } from "../components.ts"
import type { ProbeKey } from "./key-file.ts"
import {
  CANDIDATES_MAX,
  decodeProbe,
  encodeProbe,
  type Hello,
  isCandidate,
  type Offer,
  type PathProbe,
} from "./messages.ts"
import { NatTraversal, OPENING_TTL } from "./nat-traversal.ts"
import { ANSWER_AGE_MAX_MS, PairPaths, type Path, PROBE_INTERVAL_MS, RANK, rankOf } from "./pair-paths.ts"
import type { TlsLinks } from "./tls-links.ts"

/** More pairs with traffic or without a path than this share the probes of this many. */
const URGENT_PAIRS_MAX = 50
/** A pair has traffic for this long after its counters have grown by more than hellos and two keepalives. */
const TRAFFIC_LASTS_MS = 3_000
const KEEPALIVES_BYTES = 64
/** IP, UDP and WireGuard's headers around a hello, with padding. */
const HELLO_OVERHEAD_BYTES = 76
/** A link stays for the packets that are under way, and the paths to the relays for the next failure. */
export const LINK_LINGER_MS = 5_000
const RELAYS_LINGER_MS = 60_000

export interface PathFinderOptions extends Pick<AgentContext, "nodeId" | "clock" | "random"> {
  probeKey: Pick<ProbeKey, "secretWith">
  links: Pick<TlsLinks, "keep" | "endpoint">
  /** False: neither a TLS link nor, unless both nodes are behind NAT, a relay. */
  fallback: boolean
  /** Sends from WireGuard's port. Never throws. */
  send: (endpoint: string, payload: Uint8Array, options: SendOptions) => void
  /** Called when a pair has chosen another path. */
  onChange: () => void
}

interface Pair {
  peer: TunnelPeer
  paths: PairPaths
  traversal: NatTraversal
  /** The device's counters at the last reading, and the hellos since. */
  bytes: number
  trafficUntil: number
  linkUntil: number
}

export class PathFinder {
  readonly #o: PathFinderOptions
  readonly #timer: Timer
  #topology: Topology | null = null
  /** All three by node id. */
  #peers = new Map<string, TunnelPeer>()
  #pairs = new Map<string, Pair>()
  readonly #secrets = new Map<string, { probeKey: string; secret: string | null }>()
  #observed: (peer: TunnelPeer) => ObservedPeer | undefined = () => undefined
  /** This node's endpoint as the hellos of the first relay tell it. */
  #seenByRelay: string | null = null
  #ownEndpoints: string[] = []
  #relaysUntil = 0

  constructor(options: PathFinderOptions) {
    this.#o = options
    this.#timer = new Timer(options.clock, () => this.probe())
  }

  close(): void {
    this.#timer.close()
    this.#o.links.keep(new Set())
  }

  get hasPairs(): boolean {
    return this.#pairs.size > 0
  }

  /** Call after each reading of the device, and at least once a second while `hasPairs`. */
  update(topology: Topology, observed: (peer: TunnelPeer) => ObservedPeer | undefined): void {
    if (topology !== this.#topology) this.#peers = new Map(topology.peers.map((peer) => [peer.id, peer]))
    for (const id of this.#secrets.keys()) if (!this.#peers.has(id)) this.#secrets.delete(id)
    this.#topology = topology
    this.#observed = observed
    this.#selectPairs()
    const now = this.#o.clock.monotonic()
    for (const pair of this.#pairs.values()) {
      const { endpoint = null, receivedBytes = 0, sentBytes = 0 } = observed(pair.peer) ?? {}
      pair.paths.present = endpoint !== null && this.#mayUse(pair.peer, endpoint) ? endpoint : null
      if (receivedBytes + sentBytes - pair.bytes > KEEPALIVES_BYTES) pair.trafficUntil = now + TRAFFIC_LASTS_MS
      pair.bytes = receivedBytes + sentBytes
    }
  }

  /** Servers answer the probes of nodes with which they share no network, and follow their packets. */
  #selectPairs(): void {
    const topology = this.#topology!
    const now = this.#o.clock.monotonic()
    const isRelay = ({ id }: TunnelPeer) => now < this.#relaysUntil && topology.relays.some((each) => each.id === id)
    const isProbed = (peer: TunnelPeer) =>
      peer.findsPath
        ? peer.mtu > 0 || (peer.isServer && peer.candidates.length > 0 && (peer.active || isRelay(peer)))
        : peer.active && needsTraversal(topology, peer)
    const pairOf = (peer: TunnelPeer) => Object.assign(this.#pairs.get(peer.id) ?? this.#newPair(peer, now), { peer })
    this.#pairs = new Map(topology.peers.filter(isProbed).map((peer) => [peer.id, pairOf(peer)]))
  }

  #newPair(peer: TunnelPeer, now: number): Pair {
    const traversal = new NatTraversal(initiates(this.#topology!, peer), randomHex(this.#o.random, 32), now)
    return { peer, paths: new PairPaths(now), traversal, bytes: 0, trafficUntil: 0, linkUntil: 0 }
  }

  /** Sends the probes that are due. Call after `update`, when the device has its peers and the sockets are open. */
  probe(): void {
    const now = this.#o.clock.monotonic()
    const pairs = [...this.#pairs.values()]
    this.#watchLegs(pairs, now)
    const isUrgent = ({ paths, trafficUntil }: Pair) => now < trafficUntil || paths.isUrgent(now)
    const costly = pairs.filter((pair) => isUrgent(pair) || pair.paths.isInDoubt(now))
    const slowdown = Math.max(1, costly.length / URGENT_PAIRS_MAX)
    for (const pair of pairs) this.#watchChoice(pair, () => this.#probePair(pair, now, slowdown))
    this.#o.links.keep(new Set(pairs.filter(({ linkUntil }) => now < linkUntil).map(({ peer }) => peer.id)))
    this.#followOwnEndpoints(pairs, now)
    if (this.#o.fallback && pairs.some((pair) => this.#needsRelays(pair, now))) {
      if (now >= this.#relaysUntil) this.#o.onChange()
      this.#relaysUntil = now + RELAYS_LINGER_MS
    }
    if (pairs.some(isUrgent)) this.#timer.setUnlessPending(PROBE_INTERVAL_MS.fast)
  }

  /** What breaks a pair's path often breaks those to the relays too. They are idle, and would show it too late. */
  #watchLegs(pairs: readonly Pair[], now: number): void {
    if (!pairs.some(({ peer, paths, trafficUntil }) => peer.mtu > 0 && now < trafficUntil && paths.isLate(now))) return
    for (const { id } of this.#topology!.relays) {
      const leg = this.#pairs.get(id)
      if (leg) leg.trafficUntil = now + TRAFFIC_LASTS_MS
    }
  }

  #probePair(pair: Pair, now: number, slowdown: number): void {
    const { peer, paths } = pair
    const round = { now, slowdown, candidates: this.#candidates(peer), hasTraffic: now < pair.trafficUntil }
    for (const endpoint of paths.nextRound(round)) this.#ask(pair, endpoint)
    const rank = paths.chosen && rankOf(paths.chosen)
    pair.traversal.tick(now, rank === RANK.direct)
    const needsLink = paths.isInDoubt(now) || (rank ?? RANK.direct) >= RANK.link || isLinkEndpoint(paths.present ?? "")
    if (needsLink && peer.isServer && peer.findsPath && this.#o.fallback) pair.linkUntil = now + LINK_LINGER_MS
  }

  #watchChoice({ paths }: Pair, step: () => void): void {
    const before = paths.endpoint(true)
    const chosen = paths.chosen
    step()
    if (paths.chosen !== chosen || paths.endpoint(true) !== before) this.#o.onChange()
  }

  /** Where both ends are at their own addresses, the sessions with the relays can wait until they are needed. */
  #needsRelays({ peer, paths }: Pair, now: number): boolean {
    if (!peer.findsPath || peer.mtu === 0 || !peer.alive) return false
    if (paths.isInDoubt(now) || paths.chosen === null) return paths.isInDoubt(now)
    const { endpoint, seen } = paths.chosen
    return hostOf(endpoint) !== peer.address || hostOf(seen ?? "") !== this.#topology!.self.address
  }

  #candidates(peer: TunnelPeer): string[] {
    if (!peer.findsPath) return []
    const direct = peer.candidates.map((address) => formatEndpoint(address, TUNNEL_PORT))
    const link = this.#o.links.endpoint(peer.id, TUNNEL_PORT)
    const others = [...(peer.mtu > 0 ? this.#relayed(peer, TUNNEL_PORT) : []), ...(link === null ? [] : [link])]
    return [...direct, ...others.filter((endpoint) => this.#mayUse(peer, endpoint))]
  }

  #relayed({ id, tunnel }: TunnelPeer, port: number): string[] {
    const relays = this.#topology!.relays.filter((relay) => relay.id !== id && relay.id !== this.#o.nodeId)
    return relays.map(({ slot }) => formatEndpoint(relayedAddress(tunnel.address, slot), port))
  }

  #mayUse(peer: TunnelPeer, endpoint: string): boolean {
    if (!peer.findsPath) return isCandidate(endpoint)
    if (isRelayed(endpoint)) return this.#o.fallback || needsTraversal(this.#topology!, peer)
    // From a peer's own tunnel address, WireGuard would carry itself.
    return isLinkEndpoint(endpoint) ? this.#o.fallback : !isInTunnelRange(endpoint)
  }

  /** The device's endpoint for the relay of a relayed endpoint. */
  #legOf(relayed: string): ObservedPeer | undefined {
    const relay = this.#peers.get(relayOf(this.#topology!, relayed)?.id ?? "")
    return relay && this.#observed(relay)
  }

  /** Call with each packet to WireGuard's port that begins like a probe. */
  receive(bytes: Uint8Array, source: string, destination: string | null): void {
    const probe = decodeProbe(bytes, (id) => this.#sharedSecret(id) ?? this.#pairs.get(id)?.traversal.secret)
    const peer = probe && this.#peers.get(probe.from)
    if (!probe || !peer || !this.#mayUse(peer, source)) return
    const { target, sentAt } = probe
    const [pair, now] = [this.#pairs.get(peer.id), this.#o.clock.monotonic()]
    const tls = isRelayed(source) && isLinkEndpoint(this.#legOf(source)?.endpoint ?? "")
    if (probe.kind === "answer") {
      if (!pair || now - sentAt > ANSWER_AGE_MAX_MS) return
      const answer = { overLink: tls ? "self" : probe.tls ? "peer" : null, seen: probe.seen ?? null } as const
      return this.#watchChoice(pair, () => pair.paths.takeAnswer(target, answer, now))
    }
    // The peer's firewall admits an answer only from the address that was asked.
    const from = destination ?? hostOf(target)
    const more = peer.findsPath && { seen: source, tls }
    this.#send(peer.id, source, { kind: "answer", target, sentAt, ...more }, { from })
    // The source may be a mapping that the peer's NAT has made for this node alone.
    if (pair?.paths.takeHint(source, now)) this.#ask(pair, source)
  }

  #ask({ peer }: Pair, target: string, ttl?: number): void {
    this.#send(peer.id, target, { kind: "ask", target, sentAt: Math.floor(this.#o.clock.monotonic()) }, { ttl })
  }

  #send(nodeId: string, endpoint: string, probe: Omit<PathProbe, "from">, options: SendOptions): void {
    const secret = this.#sharedSecret(nodeId) ?? this.#pairs.get(nodeId)?.traversal.offer?.secret
    if (secret) this.#o.send(endpoint, encodeProbe({ ...probe, from: this.#o.nodeId }, secret), options)
  }

  #sharedSecret(nodeId: string): string | null {
    const peer = this.#peers.get(nodeId)
    if (!peer?.findsPath) return null
    const probeKey = peer.tunnel.probeKey!
    if (this.#secrets.get(nodeId)?.probeKey !== probeKey)
      this.#secrets.set(nodeId, { probeKey, secret: this.#o.probeKey.secretWith(probeKey) })
    return this.#secrets.get(nodeId)!.secret
  }

  // What hellos carry.

  /** Whether hellos should be exchanged with the peer every second. */
  needsHellos(nodeId: string): boolean {
    const pair = this.#pairs.get(nodeId)
    const isSearching = pair?.traversal.isSearching(this.#o.clock.monotonic()) ?? false
    if (pair?.peer.findsPath) return isSearching && pair.peer.mtu > 0 && this.#ownEndpoints.length > 0
    if (pair) return isSearching || pair.traversal.offer === null
    return nodeId === this.#topology?.relays[0]?.id && this.#pairs.values().some(({ peer }) => !peer.findsPath)
  }

  /** The offer for a hello to the peer. During a search it first opens this node's NAT for the peer's candidates. */
  makeOffer(nodeId: string): Offer | undefined {
    const pair = this.#pairs.get(nodeId)
    if (!pair) return undefined
    const own = this.#ownEndpoints
    const local = formatEndpoint(this.#topology!.self.address, TUNNEL_PORT)
    const candidates = pair.peer.findsPath || own.length === 0 ? own : [...new Set([local, ...own])]
    const offer = pair.traversal.makeOffer(candidates.slice(0, CANDIDATES_MAX), this.#o.clock.monotonic())
    for (const target of offer.opened) this.#ask(pair, target, OPENING_TTL)
    return offer
  }

  takeHello(nodeId: string, { seen, offer }: Hello, bytes: number): void {
    if (seen && nodeId === this.#topology?.relays[0]?.id) this.#seenByRelay = seen
    this.countHello(nodeId, bytes)
    const [pair, now] = [this.#pairs.get(nodeId), this.#o.clock.monotonic()]
    if (!pair || !offer) return
    for (const target of pair.traversal.takeOffer(offer, this.#ownEndpoints, now))
      if (pair.paths.takeHint(target, now)) this.#ask(pair, target)
  }

  /** Hellos are not traffic. */
  countHello(nodeId: string, bytes: number): void {
    const pair = this.#pairs.get(nodeId)
    if (pair) pair.bytes += bytes + HELLO_OVERHEAD_BYTES
  }

  /** Translated ones first. A change starts the searches again. */
  #followOwnEndpoints(pairs: readonly Pair[], now: number): void {
    const witnesses = pairs.filter(({ peer }) => !peer.isLimited)
    const seen = this.#topology!.findsPaths ? witnesses.map(({ paths }) => paths.chosen?.seen) : [this.#seenByRelay]
    const distinct = [...new Set(seen)].filter((each): each is string => each != null && isCandidate(each)).sort()
    const own = [
      ...distinct.filter((each) => this.#isTranslated(each)),
      ...distinct.filter((each) => !this.#isTranslated(each)),
    ]
    const endpoints = own.slice(0, CANDIDATES_MAX)
    if (endpoints.some((each) => !this.#ownEndpoints.includes(each)))
      for (const pair of pairs) pair.traversal.search(now)
    this.#ownEndpoints = endpoints
  }

  #isTranslated(ownEndpoint: string): boolean {
    return !candidateAddresses(this.#topology!.self).includes(hostOf(ownEndpoint))
  }

  // Results.

  isProbed(nodeId: string): boolean {
    return this.#pairs.has(nodeId)
  }

  /** The path that answers probes. */
  chosen(nodeId: string): Path | null {
    return this.#pairs.get(nodeId)?.paths.chosen ?? null
  }

  /** As `PairPaths.endpoint`. */
  endpoint(peer: TunnelPeer): string | null {
    return this.#pairs.get(peer.id)?.paths.endpoint((this.#observed(peer)?.lastHandshake ?? 0) > 0) ?? null
  }

  /** The main device's path, for the standby device. Null where the peer must begin, from behind its NAT. */
  standbyEndpoint(peer: TunnelPeer): string | null {
    const endpoint = this.chosen(peer.id)?.endpoint ?? this.#observed(peer)?.endpoint
    if (!endpoint) return null
    if (isLinkEndpoint(endpoint)) return this.#o.links.endpoint(peer.id, STANDBY_PORT)
    const host = hostOf(endpoint)
    if (isRelayed(host) || peer.candidates.includes(host)) return formatEndpoint(host, STANDBY_PORT)
    const seen = this.chosen(peer.id)?.seen
    if (!seen || !this.#isTranslated(seen)) return null
    return this.#relayed(peer, STANDBY_PORT).find((relayed) => this.#legOf(relayed)?.lastHandshake) ?? null
  }
}
