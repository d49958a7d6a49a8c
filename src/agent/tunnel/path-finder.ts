/**
 * Finds the endpoint of each peer by authenticated probes: direct, through a relay, or over a TLS link. Probes leave from
 * WireGuard's own port, so they meet the same firewalls and get its mapping at a NAT.
 */
import { Timer } from "../../base/clock.ts"
import { keepOnly } from "../../base/collections.ts"
import { randomHex } from "../../base/random.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import { candidateAddresses } from "../../model/nodes/node-addresses.ts"
import {
  isInTunnelRange,
  isLinkEndpoint,
  isRelayed,
  relayedAddress,
  STANDBY_PORT,
  TUNNEL_PORT,
} from "../../model/tunnel/addresses.ts"
import { BINDING_REQUEST_BYTES, passthroughPort } from "../../model/tunnel/passthrough.ts"
import { formatEndpoint, type ObservedPeer, splitEndpoint } from "../../model/tunnel/wireguard.ts"
import { largestDatagramBytes } from "../../overlay/tunnel/desired.ts"
import {
  initiates,
  needsTraversal,
  passingRelayAt,
  relayOf,
  type Topology,
  type TunnelPeer,
} from "../../overlay/tunnel/topology.ts"
import { hostOf } from "../../transport/address.ts"
import type { AgentContext } from "../components.ts"
import { BindingRequests } from "./binding-requests.ts"
import { HANDSHAKE_BYTES } from "./handshake-turns.ts"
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
import { ANSWER_AGE_MAX_MS, PairPaths, type Path, PROBE_INTERVAL_MS, RANK } from "./pair-paths.ts"
import type { RelayBindings } from "./relay-bindings.ts"
import type { ProbeOptions } from "./sockets.ts"
import type { TlsLinks } from "./tls-links.ts"

/** The most peers that are probed at full rate. If more have traffic or lack a path, all probe intervals grow. */
const URGENT_PAIRS_MAX = 50
/**
 * A peer counts as having traffic for this long after its byte counters grew by more than the daemons' own packets and
 * two keepalives.
 */
const TRAFFIC_LASTS_MS = 3_000
const KEEPALIVES_BYTES = 64
/** A pair is dormant after this long without traffic, as long as its last hello is at most `HELLO_AGE_MAX_MS` old. */
export const DORMANT_AFTER_MS = 30_000
export const HELLO_AGE_MAX_MS = 10_000
/** IP, UDP and WireGuard's headers around a hello or a probe, with padding. */
const PACKET_OVERHEAD_BYTES = 76
/**
 * How long a TLS link stays open after it was last needed, for packets in flight. The paths to the relays are kept for
 * `RELAYS_LINGER_MS`, in case of another failure.
 */
export const LINK_LINGER_MS = 5_000
const RELAYS_LINGER_MS = 60_000

export interface PathFinderOptions extends Pick<AgentContext, "nodeId" | "clock" | "random"> {
  probeKey: Pick<ProbeKey, "secretWith">
  links: Pick<TlsLinks, "keep" | "endpoint">
  bindings: Pick<RelayBindings, "take">
  /** If false, no TLS link is used, and a relay is used only when both nodes are behind NAT. */
  fallback: boolean
  /** Sends from WireGuard's port, unless the options name another. Never throws. */
  send: (endpoint: string, payload: Uint8Array, options: ProbeOptions) => void
  /** Called when the path to a peer has changed, or the relays have become needed. */
  onChange: () => void
}

interface Pair {
  peer: TunnelPeer
  paths: PairPaths
  traversal: NatTraversal
  requests: BindingRequests
  /**
   * The last endpoint of a passthrough that the pair has used. If its host ceases to be a relay, its kernel may go on passing
   * packets, and the endpoint would look like a direct one.
   */
  lastPassthrough: string | null
  /** The sum of the peer's byte counters at the last reading. */
  bytes: number
  lastHandshake: number
  /** When the peer last answered a hello. */
  helloAt: number
  /**
   * The bytes of the daemons' own packets since that reading (`recent`), and of those before it that the counters did not
   * show yet (`carried`).
   */
  own: { recent: number; carried: number }
  trafficUntil: number
  linkUntil: number
}

function directEndpoints({ candidates }: TunnelPeer): string[] {
  return candidates.map((address) => formatEndpoint(address, TUNNEL_PORT))
}

export class PathFinder {
  readonly #timer: Timer
  #topology: Topology | null = null
  /** This map and the next three are keyed by node id. */
  #peers = new Map<string, TunnelPeer>()
  #pairs = new Map<string, Pair>()
  readonly #secrets = new Map<string, { probeKey: string; secret: string | null }>()
  readonly #directAnswers = new Map<string, number>()
  /** The id of each peer by its `passthroughPort`. */
  #idByPort = new Map<number, string>()
  #observed: (peer: TunnelPeer) => ObservedPeer | undefined = () => undefined
  #ownEndpoints: string[] = []
  #relaysUntil = 0

  constructor(private readonly deps: PathFinderOptions) {
    this.#timer = new Timer(deps.clock, () => this.probe())
  }

  close(): void {
    this.#timer.close()
    this.deps.links.keep(new Set())
  }

  get hasPairs(): boolean {
    return this.#pairs.size > 0
  }

  /**
   * Takes in the topology and the device's peers. Call after each reading of the device, and at least once a second
   * while `hasPairs` is true.
   */
  update(topology: Topology, observed: (peer: TunnelPeer) => ObservedPeer | undefined): void {
    if (topology !== this.#topology) {
      this.#peers = new Map(topology.peers.map((peer) => [peer.id, peer]))
      this.#idByPort = new Map(topology.peers.map(({ id, tunnel }) => [passthroughPort(tunnel.address), id]))
    }
    for (const byId of [this.#secrets, this.#directAnswers]) keepOnly(byId, this.#peers)
    this.#topology = topology
    this.#observed = observed
    this.#selectPairs()
    const now = this.deps.clock.monotonic()
    for (const pair of this.#pairs.values()) {
      const { endpoint = null, receivedBytes = 0, sentBytes = 0, lastHandshake = 0 } = observed(pair.peer) ?? {}
      pair.paths.present = endpoint !== null && this.#mayUse(pair.peer, endpoint) ? endpoint : null
      // WireGuard counts the handshake that renews a session every two minutes.
      if (lastHandshake !== pair.lastHandshake) pair.own.recent += HANDSHAKE_BYTES.initiation + HANDSHAKE_BYTES.response
      pair.lastHandshake = lastHandshake
      const { recent, carried } = pair.own
      const otherBytes = receivedBytes + sentBytes - pair.bytes - recent - carried
      if (otherBytes > KEEPALIVES_BYTES) pair.trafficUntil = now + TRAFFIC_LASTS_MS
      pair.bytes = receivedBytes + sentBytes
      pair.own = { recent: 0, carried: Math.min(recent, Math.max(0, -otherBytes)) }
    }
  }

  /**
   * Selects the peers to probe. A server does not probe a node with which it shares no network: it answers the node's
   * probes, and uses the source of the node's packets as the endpoint.
   */
  #selectPairs(): void {
    const topology = this.#topology!
    const now = this.deps.clock.monotonic()
    const isRelay = ({ id }: TunnelPeer) => now < this.#relaysUntil && topology.relays.some((each) => each.id === id)
    const isProbed = (peer: TunnelPeer) =>
      peer.mtu > 0 || (peer.isServer && peer.candidates.length > 0 && (peer.active || isRelay(peer)))
    const pairOf = (peer: TunnelPeer) => {
      const pair = this.#pairs.get(peer.id) ?? this.#newPair(peer, now)
      pair.peer = pair.paths.peer = peer
      return pair
    }
    this.#pairs = new Map(topology.peers.filter(isProbed).map((peer) => [peer.id, pairOf(peer)]))
  }

  #newPair(peer: TunnelPeer, now: number): Pair {
    const traversal = new NatTraversal(initiates(this.#topology!, peer), randomHex(this.deps.random, 32), now)
    const paths = new PairPaths(peer, now)
    const requests = new BindingRequests()
    const own = { recent: 0, carried: 0 }
    const times = { lastHandshake: 0, helloAt: Number.NEGATIVE_INFINITY, trafficUntil: now, linkUntil: 0 }
    return { peer, paths, traversal, requests, lastPassthrough: null, bytes: 0, own, ...times }
  }

  /** Sends the probes that are due. Call after `update`, when the device has its peers and the sockets are open. */
  probe(): void {
    const now = this.deps.clock.monotonic()
    const pairs = [...this.#pairs.values()]
    this.#watchLegs(pairs, now)
    const isUrgent = ({ paths, trafficUntil }: Pair) => now < trafficUntil || paths.isUrgent(now)
    const costly = pairs.filter((pair) => isUrgent(pair) || pair.paths.isInDoubt(now))
    const slowdown = Math.max(1, costly.length / URGENT_PAIRS_MAX)
    for (const pair of pairs) this.#watchChoice(pair, () => this.#probePair(pair, now, slowdown))
    this.deps.links.keep(new Set(pairs.filter(({ linkUntil }) => now < linkUntil).map(({ peer }) => peer.id)))
    this.#followOwnEndpoints(pairs, now)
    if (this.deps.fallback && pairs.some((pair) => this.#needsRelays(pair, now))) {
      if (now >= this.#relaysUntil) this.deps.onChange()
      this.#relaysUntil = now + RELAYS_LINGER_MS
    }
    if (pairs.some(isUrgent)) this.#timer.setUnlessPending(PROBE_INTERVAL_MS.fast)
  }

  /**
   * Probes the relays fast when a busy peer's probe is late. What breaks the path to a peer often breaks the paths to
   * the relays too, and their idle probes would show that too late.
   */
  #watchLegs(pairs: readonly Pair[], now: number): void {
    if (!pairs.some(({ peer, paths, trafficUntil }) => peer.mtu > 0 && now < trafficUntil && paths.isLate(now))) return
    for (const { id } of this.#topology!.relays) {
      const leg = this.#pairs.get(id)
      if (leg) leg.trafficUntil = now + TRAFFIC_LASTS_MS
    }
  }

  #probePair(pair: Pair, now: number, slowdown: number): void {
    const { peer, paths } = pair
    const isDormant = now - pair.trafficUntil > DORMANT_AFTER_MS && now - pair.helloAt <= HELLO_AGE_MAX_MS
    const round = { now, slowdown, candidates: this.#candidates(peer), hasTraffic: now < pair.trafficUntil, isDormant }
    for (const endpoint of paths.nextRound(round)) {
      this.#requestBinding(pair, endpoint, now)
      this.#ask(pair, endpoint)
    }
    const rank = paths.chosenRank
    if (rank === RANK.passthrough) pair.lastPassthrough = paths.chosen!.endpoint
    pair.traversal.tick(now, rank === RANK.direct)
    const needsLink = paths.isInDoubt(now) || (rank ?? RANK.direct) >= RANK.link || isLinkEndpoint(paths.present ?? "")
    if (needsLink && peer.isServer && this.deps.fallback) pair.linkUntil = now + LINK_LINGER_MS
  }

  #watchChoice({ paths }: Pair, step: () => void): void {
    const before = paths.endpoint(true)
    const chosen = paths.chosen
    step()
    if (paths.chosen !== chosen || paths.endpoint(true) !== before) this.deps.onChange()
  }

  /**
   * Whether sessions with the relays should be kept ready for this peer. They are not needed while the path works and
   * both ends use their own node addresses.
   */
  #needsRelays({ peer, paths }: Pair, now: number): boolean {
    if (peer.mtu === 0 || !peer.alive) return false
    if (paths.isInDoubt(now) || paths.chosen === null) return paths.isInDoubt(now)
    const { endpoint, seen } = paths.chosen
    return hostOf(endpoint) !== peer.address || hostOf(seen ?? "") !== this.#topology!.self.address
  }

  #candidates(peer: TunnelPeer): string[] {
    const link = this.deps.links.endpoint(peer.id, TUNNEL_PORT)
    const relayed = peer.mtu > 0 ? [...this.#passthroughs(peer), ...this.#relayed(peer, TUNNEL_PORT)] : []
    const others = [...relayed, ...(link === null ? [] : [link])]
    return [...directEndpoints(peer), ...others.filter((endpoint) => this.#mayUse(peer, endpoint))]
  }

  /**
   * Returns the peer's port on each relay that this node reaches directly: at the address
   * where the relay answers, or at all its IPv4 addresses if it answers over IPv6.
   */
  #passthroughs(peer: TunnelPeer): string[] {
    return peer.relays.flatMap(({ id, addresses }) => {
      const leg = this.#pairs.get(id)
      if (leg?.paths.chosenRank !== RANK.direct) return []
      const host = hostOf(leg.paths.chosen!.endpoint)
      const usable = addresses.filter((each) =>
        familyOf(host) === 4 ? each === host : leg.peer.candidates.includes(each),
      )
      return usable.map((address) => formatEndpoint(address, passthroughPort(peer.tunnel.address)))
    })
  }

  #relayed({ id, tunnel }: TunnelPeer, port: number): string[] {
    const relays = this.#topology!.relays.filter((relay) => relay.id !== id && relay.id !== this.deps.nodeId)
    return relays.map(({ slot }) => formatEndpoint(relayedAddress(tunnel.address, slot), port))
  }

  #mayUse(peer: TunnelPeer, endpoint: string): boolean {
    const mayRelay = this.deps.fallback || needsTraversal(this.#topology!, peer)
    if (passingRelayAt(peer, endpoint)) return mayRelay
    if (endpoint === this.#pairs.get(peer.id)?.lastPassthrough) return false
    if (isRelayed(endpoint)) return mayRelay
    // A peer's own tunnel address is no usable endpoint: WireGuard would send its packets through itself.
    return isLinkEndpoint(endpoint) ? this.deps.fallback : !isInTunnelRange(endpoint)
  }

  /** Returns the WireGuard peer of the relay through which the endpoint `relayed` leads. */
  #legOf(relayed: string): ObservedPeer | undefined {
    const relay = this.#peers.get(relayOf(this.#topology!, relayed)?.id ?? "")
    return relay && this.#observed(relay)
  }

  /** Handles a path probe or its answer. Call with each packet to WireGuard's port that begins like a probe. */
  receive(bytes: Uint8Array, source: string, destination: string | null): void {
    const probe = decodeProbe(bytes, (id) => this.#sharedSecret(id))
    const peer = probe && this.#peers.get(probe.from)
    if (!probe || !peer || !this.#mayUse(peer, source)) return
    if (probe.kind === "bind") return void (destination && this.#answerBinding(peer, probe, source, destination))
    if (probe.kind === "bound") return this.#takeBinding(peer, probe)
    const { target, sentAt } = probe
    const pair = this.#pairs.get(peer.id)
    const now = this.deps.clock.monotonic()
    const tls = isRelayed(source) && isLinkEndpoint(this.#legOf(source)?.endpoint ?? "")
    if (probe.kind === "answer") {
      if (now - sentAt > ANSWER_AGE_MAX_MS) return
      if (directEndpoints(peer).includes(target)) this.#directAnswers.set(peer.id, now)
      if (!pair) return
      const answer = { overLink: tls ? "self" : probe.tls ? "peer" : null, seen: probe.seen ?? null } as const
      return this.#watchChoice(pair, () => pair.paths.takeAnswer(target, answer, now))
    }
    // The peer's firewall admits an answer only from the address that was asked.
    const from = destination ?? hostOf(target)
    this.#send(peer.id, source, { kind: "answer", target, sentAt, seen: source, tls }, { from })
    // Probe the source too: it may be a mapping that the peer's NAT has made for this node alone.
    if (pair?.paths.takeHint(source, now)) this.#ask(pair, source)
  }

  /** Probes the node's own addresses once, even if no network needs a path to it. `directAnswerAt` has the result. */
  probeDirectly(nodeId: string): void {
    const peer = this.#peers.get(nodeId)
    if (peer) for (const target of directEndpoints(peer)) this.#ask({ peer }, target)
  }

  /** Returns when the node last answered a probe of one of its own addresses, on the monotonic clock. */
  directAnswerAt(nodeId: string): number | undefined {
    return this.#directAnswers.get(nodeId)
  }

  #ask({ peer }: Pick<Pair, "peer">, target: string, ttl?: number): void {
    this.#send(peer.id, target, { kind: "ask", target, sentAt: Math.floor(this.deps.clock.monotonic()) }, { ttl })
  }

  #send(nodeId: string, endpoint: string, probe: Omit<PathProbe, "from">, options: ProbeOptions): void {
    const secret = this.#sharedSecret(nodeId)
    const bytes = probe.kind === "bind" ? BINDING_REQUEST_BYTES : this.#paddedBytes(nodeId, endpoint)
    if (secret) this.deps.send(endpoint, encodeProbe({ ...probe, from: this.deps.nodeId }, secret, bytes), options)
  }

  /**
   * Returns the size to which a probe is padded. A passthrough cannot fragment a packet, so it counts as working only if
   * the pair's largest packets pass.
   */
  #paddedBytes(nodeId: string, endpoint: string): number {
    const peer = this.#peers.get(nodeId)
    if (!peer || !passingRelayAt(peer, endpoint)) return 0
    return Math.max(largestDatagramBytes(this.#topology!, peer), BINDING_REQUEST_BYTES + 1)
  }

  #sharedSecret(nodeId: string): string | null {
    // A record that a release up to 0.6.0 has stored may lack the key, until its node has reported it.
    const probeKey = this.#peers.get(nodeId)?.tunnel.probeKey
    if (probeKey === undefined) return null
    if (this.#secrets.get(nodeId)?.probeKey !== probeKey)
      this.#secrets.set(nodeId, { probeKey, secret: this.deps.probeKey.secretWith(probeKey) })
    return this.#secrets.get(nodeId)!.secret
  }

  // The following methods exchange the bindings by which a relay passes a pair's packets through.

  /** Asks for a binding if `target` is the peer's port on a relay. Call it before each probe of an endpoint. */
  #requestBinding({ peer, paths, requests }: Pair, target: string, now: number): void {
    const relay = passingRelayAt(peer, target)
    const cookie = relay ? requests.takeTurn(target, now, paths.isSearching(now)) : null
    if (relay && cookie !== null) this.#sendBindingRequest(relay.id, target, cookie)
  }

  #sendBindingRequest(relayId: string, target: string, cookie: string): void {
    this.#send(relayId, target, { kind: "bind", target, cookie, sentAt: Math.floor(this.deps.clock.monotonic()) }, {})
  }

  /** The answer leaves from the address and port that were asked, since the node's NAT admits no other. */
  async #answerBinding(node: TunnelPeer, request: PathProbe, source: string, local: string): Promise<void> {
    const { target, sentAt } = request
    const answer = await this.deps.bindings.take(node, request, source, local)
    const options = { from: local, port: splitEndpoint(target).port }
    if (answer) this.#send(node.id, source, { kind: "bound", target, sentAt, ...answer }, options)
  }

  #takeBinding(relay: TunnelPeer, { target, sentAt, cookie, isPaired = false }: PathProbe): void {
    const pair = this.#pairs.get(this.#idByPort.get(splitEndpoint(target).port) ?? "")
    if (!pair || passingRelayAt(pair.peer, target)?.id !== relay.id) return
    if (cookie === undefined || this.deps.clock.monotonic() - sentAt > ANSWER_AGE_MAX_MS) return
    if (pair.requests.takeAnswer(target, { cookie, isPaired })) this.#sendBindingRequest(relay.id, target, cookie)
    else if (isPaired && pair.paths.chosen?.endpoint !== target) this.#ask(pair, target)
  }

  /** Returns the ids of the relays that have lately said that they pass packets through to the peer. */
  pairedRelays(nodeId: string): string[] {
    const pair = this.#pairs.get(nodeId)
    return pair?.requests.paired().flatMap((target) => passingRelayAt(pair.peer, target)?.id ?? []) ?? []
  }

  // The following methods supply and consume the content of hellos.

  /** Whether hellos should be exchanged with the peer every second. */
  needsHellos(nodeId: string): boolean {
    const pair = this.#pairs.get(nodeId)
    if (!pair || pair.peer.mtu === 0 || this.#ownEndpoints.length === 0) return false
    return pair.traversal.isSearching(this.deps.clock.monotonic())
  }

  /**
   * Returns the NAT traversal offer for a hello to the peer. During a search it first opens this node's NAT for the
   * peer's candidate endpoints. A node with a direct path makes an offer only in answer to the peer's.
   */
  makeOffer(nodeId: string, answersOffer = false): Offer | undefined {
    const pair = this.#pairs.get(nodeId)
    if (!pair || (pair.paths.chosenRank === RANK.direct && !answersOffer)) return undefined
    const offer = pair.traversal.makeOffer(this.#ownEndpoints, this.deps.clock.monotonic())
    for (const target of offer.opened) this.#ask(pair, target, OPENING_TTL)
    return offer
  }

  takeHello(nodeId: string, { kind, offer }: Hello, bytes: number): void {
    this.countOwnPacket(nodeId, bytes)
    const pair = this.#pairs.get(nodeId)
    const now = this.deps.clock.monotonic()
    if (pair && kind === "answer") pair.helloAt = now
    if (!pair || !offer) return
    for (const target of pair.traversal.takeOffer(offer, this.#ownEndpoints, now))
      if (pair.paths.takeHint(target, now)) this.#ask(pair, target)
  }

  /**
   * Adds a hello or a probe that the daemons exchange in the tunnel to the peer's expected counters, so that it does not
   * count as traffic. `bytes` is the size of its UDP payload.
   */
  countOwnPacket(nodeId: string, bytes: number): void {
    const pair = this.#pairs.get(nodeId)
    if (pair) pair.own.recent += bytes + PACKET_OVERHEAD_BYTES
  }

  /**
   * Updates the endpoints at which others see this node, NAT-translated endpoints first. A new endpoint restarts the
   * NAT traversal with every peer.
   */
  #followOwnEndpoints(pairs: readonly Pair[], now: number): void {
    const witnesses = pairs.filter(({ peer, paths }) => !peer.isLimited && paths.chosenRank === RANK.direct)
    const seen = witnesses.map(({ paths }) => paths.chosen?.seen)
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

  // The following methods report the results of the probes.

  /** Whether workloads' packets may have passed to or from the peer since this time. */
  hasTrafficSince(nodeId: string, since: number): boolean {
    return (this.#pairs.get(nodeId)?.trafficUntil ?? Number.POSITIVE_INFINITY) > since
  }

  isProbed(nodeId: string): boolean {
    return this.#pairs.has(nodeId)
  }

  /** Returns the path chosen for the peer, or null if no path answers probes. */
  chosen(nodeId: string): Path | null {
    return this.#pairs.get(nodeId)?.paths.chosen ?? null
  }

  /** Returns the endpoint to write to the device for the peer, or null if no endpoint is known to work. */
  endpoint(peer: TunnelPeer): string | null {
    return this.#pairs.get(peer.id)?.paths.endpoint((this.#observed(peer)?.lastHandshake ?? 0) > 0) ?? null
  }

  /**
   * Returns the peer's endpoint for the standby device, on the same path as the main device's if possible. Returns null
   * if there is no usable endpoint, as when the peer must begin the handshake from behind its NAT.
   */
  standbyEndpoint(peer: TunnelPeer): string | null {
    const endpoint = this.chosen(peer.id)?.endpoint ?? this.#observed(peer)?.endpoint
    if (!endpoint) return null
    if (isLinkEndpoint(endpoint)) return this.deps.links.endpoint(peer.id, STANDBY_PORT)
    // A binding serves only the main device's port.
    const passing = this.#topology?.relays.find(({ id }) => id === passingRelayAt(peer, endpoint)?.id)
    if (passing) return formatEndpoint(relayedAddress(peer.tunnel.address, passing.slot), STANDBY_PORT)
    const host = hostOf(endpoint)
    if (isRelayed(host) || peer.candidates.includes(host)) return formatEndpoint(host, STANDBY_PORT)
    const seen = this.chosen(peer.id)?.seen
    if (!seen || !this.#isTranslated(seen)) return null
    return this.#relayed(peer, STANDBY_PORT).find((relayed) => this.#legOf(relayed)?.lastHandshake) ?? null
  }
}
