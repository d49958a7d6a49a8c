/**
 * Decides when this node begins a handshake, by turning the peer's keepalive on. WireGuard allows one attempt in 5 s,
 * which fails if the path is blocked or the peer lacks this node's key. So one node of a pair begins when the peer has
 * answered a probe, and the other after a delay. A daemon that answers has learned of this node, and usually of its key.
 *
 * Any packet to the peer begins a handshake too. Only creating the peer again (a restart) gives a spent attempt back.
 */
import type { ObservedPeer, PeerConfig } from "../../model/tunnel/wireguard.ts"
import type { DesiredPeer } from "../../overlay/tunnel/desired.ts"

export const SECOND_TURN_MS = 400
/** How long a handshake waits for an answer to a probe. The peer's kernel can complete it without the peer's daemon. */
export const PROBE_WAIT_MS = 2_000
/** A handshake counts as under way for this long after a message of it was sent or received. */
export const UNDER_WAY_MS = 200
/** When a handshake is restarted after the first attempt, on a node behind NAT whose peer cannot initiate. */
export const RESTARTS_AFTER_MS = [400, 1_200, 3_000]
/** The times at which a handshake is restarted after a probe has verified an endpoint. The two ends take turns. */
export const RESTARTS_WHEN_VERIFIED_MS = {
  first: [0, 1_200, 3_000],
  second: [800, 2_000, 4_000],
  only: [0, ...RESTARTS_AFTER_MS],
}
/** A session in which only handshake messages have arrived is replaced after this time, before the third hello. */
export const ONE_WAY_AFTER_MS = 1_600
/** The sizes of WireGuard's handshake messages (the WireGuard paper, 5.4.2 and 5.4.3). */
export const HANDSHAKE_BYTES = { initiation: 148, response: 92 }
/** The most handshake initiations that a peer sends: its first attempt and its restarts. */
const INITIATIONS_MAX = 1 + RESTARTS_WHEN_VERIFIED_MS.only.length

interface Attempt {
  since: number
  restarts: number
  instance: string
  /** The sum of the peer's byte counters at the last reading. */
  bytes: number
  /** The time of the last reading at which the counters had changed. */
  activeAt: number
  /** The endpoint to which this node last moved the peer by recreating it. */
  redirectedTo?: string | null
  verified?: { endpoint: string | null; since: number; restarts: number }
  oneWay?: { since: number; isReplaced: boolean }
}

export class HandshakeTurns {
  #attempts = new Map<string, Attempt>()
  readonly #silent = new SilentPeers()

  /** Returns the peer configurations to apply, and the keys of peers to recreate. `now` is monotonic. */
  apply(desired: readonly DesiredPeer[], observed: ReadonlyMap<string, ObservedPeer>, now: number) {
    const before = this.#attempts
    this.#attempts = new Map()
    const restart = new Set(this.#silent.take(desired, observed, now))
    const peers = desired.map((peer): PeerConfig => {
      if (peer.keepaliveSeconds === 0) return peer
      const present = observed.get(peer.publicKey)
      const known = present && before.get(peer.publicKey)
      const attempt = known?.instance === peer.instance ? known : newAttempt(peer, now)
      this.#attempts.set(peer.publicKey, attempt)
      follow(attempt, peer, present, now)
      // A peer whose device was recreated has lost the session and this node's endpoint.
      const hasNewDevice = peer.turn === "only" && known && known !== attempt
      if (hasNewDevice || (present && takeAnyRestart(attempt, peer, present, now))) restart.add(peer.publicKey)
      if (present && takeOneWay(attempt, peer, present, now)) restart.add(peer.publicKey)
      const waits = !present?.keepaliveSeconds && now < turnAt(attempt, peer)
      return waits ? { ...peer, keepaliveSeconds: 0 } : peer
    })
    return { peers, restart }
  }
}

function newAttempt({ instance }: DesiredPeer, now: number): Attempt {
  return { since: now, restarts: 0, instance, bytes: 0, activeAt: Number.NEGATIVE_INFINITY }
}

/** Records the peer's counters and its verified endpoint in the attempt. */
function follow(attempt: Attempt, peer: DesiredPeer, present: ObservedPeer | undefined, now: number): void {
  const bytes = present ? present.sentBytes + present.receivedBytes : 0
  if (bytes !== attempt.bytes) attempt.activeAt = now
  attempt.bytes = bytes
  const { endpoint, isVerified, turn } = peer
  if (!isVerified) attempt.verified = undefined
  else if (attempt.verified?.endpoint !== endpoint) {
    // If WireGuard's attempt is not spent, the keepalive takes the place of the restart that is due at once.
    const isSpent = bytes > 0 || Boolean(present?.keepaliveSeconds)
    attempt.verified = { endpoint, since: now, restarts: isSpent || turn === "second" ? 0 : 1 }
  }
}

/** Returns the time at which this node begins the handshake. */
function turnAt({ since, verified }: Attempt, { turn, awaitsProbe }: DesiredPeer): number {
  const readyAt = awaitsProbe ? Math.min(verified?.since ?? Number.POSITIVE_INFINITY, since + PROBE_WAIT_MS) : since
  return readyAt + (turn === "second" ? SECOND_TURN_MS : 0)
}

function takeAnyRestart(attempt: Attempt, peer: DesiredPeer, present: ObservedPeer, now: number): boolean {
  const { isVerified, turn } = peer
  if (attempt.verified) {
    // A restart is postponed while a handshake is under way, because it would end the session that results.
    const isUnderWay = present.lastHandshake === 0 && now - attempt.activeAt < UNDER_WAY_MS
    return !isUnderWay && takeRestart(attempt.verified, RESTARTS_WHEN_VERIFIED_MS[turn], present, now)
  }
  if (turn !== "only" || peer.awaitsProbe) return false
  const isDue = takeRestart(attempt, RESTARTS_AFTER_MS, present, now)
  return (isVerified === undefined && takeRedirect(attempt, peer, present)) || isDue
}

type Series = Pick<Attempt, "since" | "restarts">

function takeRestart(series: Series, times: readonly number[], present: ObservedPeer, now: number): boolean {
  const due = times.filter((after) => now - series.since >= after).length
  const isDue = due > series.restarts
  // A restart time that passes while a session exists is used up too. Otherwise the late restart would cancel the
  // handshake of a session that replaces this one.
  series.restarts = due
  return isDue && present.lastHandshake === 0
}

/**
 * Whether to create the peer again to change its endpoint. Writing the endpoint is not enough: each packet that still comes
 * through the NAT's old mapping sets it back (the WireGuard paper, 2.1), and answering handshakes keeps this node from
 * beginning its own. A session is given up only once for an endpoint.
 */
function takeRedirect(attempt: Attempt, { endpoint }: DesiredPeer, present: ObservedPeer): boolean {
  if (present.endpoint === endpoint || (present.lastHandshake > 0 && attempt.redirectedTo === endpoint)) return false
  attempt.redirectedTo = endpoint
  return true
}

/**
 * Returns whether to replace a session in which no data has arrived, at most once per attempt. wireguard-go may
 * complete both a response and an initiation that arrive together (`ConsumeMessageResponse` does not check the state
 * again under its write lock), and then sends with keys that the other end lacks. The two messages arrive together when
 * that end answers an initiation and then recreates the peer, or when packets of both ends
 * begin a handshake at once. WireGuard itself would notice after 15 s.
 */
function takeOneWay(attempt: Attempt, peer: DesiredPeer, present: ObservedPeer, now: number): boolean {
  if (attempt.oneWay?.isReplaced) return false
  const isOneWay = peer.awaitsFirstHello && isOnlyHandshakes(present.receivedBytes)
  const since = attempt.oneWay?.since ?? now
  attempt.oneWay = isOneWay ? { since, isReplaced: now - since >= ONE_WAY_AFTER_MS } : undefined
  return attempt.oneWay?.isReplaced ?? false
}

/**
 * Whether the received bytes equal one handshake response and a few initiations. A device has no counter for data
 * alone.
 */
function isOnlyHandshakes(receivedBytes: number): boolean {
  const initiations = (receivedBytes - HANDSHAKE_BYTES.response) / HANDSHAKE_BYTES.initiation
  return Number.isInteger(initiations) && initiations >= 0 && initiations <= INITIATIONS_MAX
}

// Finds peers behind NAT whose new device stays silent. WireGuard drops an initiation unless its timestamp is later than the
// peer's last one (the WireGuard paper, 5.1), and a host may boot with an earlier clock. This node cannot initiate in its
// place, so it creates the peer again, which forgets the timestamp.

/**
 * How long a peer may stay silent beyond its keepalive interval before it is recreated. The margin is needed because
 * recreating a peer that has a session would interrupt the session.
 */
export const SILENCE_MARGIN_MS = 3_000

interface Device {
  instance: string
  /** Since when the peer's device has been silent. Null once it has sent something, or the peer was recreated. */
  silent: { since: number; receivedBytes: number } | null
}

class SilentPeers {
  #devices = new Map<string, Device>()

  /** Returns the keys of the peers to recreate, at most once per instance of a peer's device. `now` is monotonic. */
  take(desired: readonly DesiredPeer[], observed: ReadonlyMap<string, ObservedPeer>, now: number): string[] {
    const before = this.#devices
    this.#devices = new Map()
    return desired.flatMap(({ publicKey, instance, keepalivesFromPeerSeconds }) => {
      const present = observed.get(publicKey)
      if (keepalivesFromPeerSeconds === undefined || !present) return []
      const { receivedBytes } = present
      const known = before.get(publicKey)
      // After this daemon starts, it treats every peer's device as new.
      const device = known?.instance === instance ? known : { instance, silent: { since: now, receivedBytes } }
      this.#devices.set(publicKey, device)
      // WireGuard stores no handshake timestamp for a peer that never sent anything, so that peer needs no reset.
      if (receivedBytes === 0 || device.silent?.receivedBytes !== receivedBytes) device.silent = null
      if (!device.silent || now - device.silent.since < keepalivesFromPeerSeconds * 1_000 + SILENCE_MARGIN_MS) return []
      device.silent = null
      return [publicKey]
    })
  }
}
