/**
 * Decides when this node begins a handshake. WireGuard repeats a failed one only after 5 s, and the first often fails:
 * the peer learns this node's key a moment later. So one node of a pair begins at once, and the other after a delay.
 */
import type { ObservedPeer, PeerConfig } from "../../model/tunnel/wireguard.ts"
import type { DesiredPeer } from "../../overlay/tunnel/desired.ts"

export const SECOND_TURN_MS = 400
/** Retry times after the first attempt, for a node behind NAT whose peer cannot initiate. */
export const RESTARTS_AFTER_MS = [400, 1_200, 3_000]
/** The same after a probe has verified an endpoint. The ends take turns. */
export const RESTARTS_WHEN_VERIFIED_MS = { first: [0, ...RESTARTS_AFTER_MS], second: [800, 2_000, 4_000] }
/** A session in which only handshake messages have arrived is replaced after this time: before the third hello. */
export const ONE_WAY_AFTER_MS = 1_600
/** The WireGuard paper, 5.4.2 and 5.4.3. */
export const HANDSHAKE_BYTES = { initiation: 148, response: 92 }
/** A peer's first attempt and its restarts. */
const INITIATIONS_MAX = 1 + RESTARTS_WHEN_VERIFIED_MS.first.length

interface Attempt {
  since: number
  restarts: number
  instance: string
  /** The endpoint for which the peer was created again. */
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
      const attempt = known?.instance === peer.instance ? known : { since: now, restarts: 0, instance: peer.instance }
      this.#attempts.set(peer.publicKey, attempt)
      // A peer whose device was recreated has lost the session and this node's endpoint.
      const hasNewDevice = peer.turn === "only" && known && known !== attempt
      if (hasNewDevice || (present && takeAnyRestart(attempt, peer, present, now))) restart.add(peer.publicKey)
      if (present && takeOneWay(attempt, peer, present, now)) restart.add(peer.publicKey)
      const waits = peer.turn === "second" && !present?.keepaliveSeconds && now - attempt.since < SECOND_TURN_MS
      return waits ? { ...peer, keepaliveSeconds: 0 } : peer
    })
    return { peers, restart }
  }
}

function takeAnyRestart(attempt: Attempt, peer: DesiredPeer, present: ObservedPeer, now: number): boolean {
  const { endpoint, isVerified, turn } = peer
  if (isVerified) {
    if (attempt.verified?.endpoint !== endpoint) attempt.verified = { endpoint, since: now, restarts: 0 }
    const times = RESTARTS_WHEN_VERIFIED_MS[turn === "second" ? turn : "first"]
    return takeRestart(attempt.verified, times, present, now)
  }
  attempt.verified = undefined
  if (turn !== "only") return false
  const isDue = takeRestart(attempt, RESTARTS_AFTER_MS, present, now)
  return (isVerified === undefined && takeRedirect(attempt, peer, present)) || isDue
}

type Series = Pick<Attempt, "since" | "restarts">

function takeRestart(series: Series, times: readonly number[], present: ObservedPeer, now: number): boolean {
  const due = times.filter((after) => now - series.since >= after).length
  const isDue = due > series.restarts
  // A time that passes during a session is used up too. Otherwise it would cancel a replacement's handshake.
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
 * Whether to replace a session in which no data has arrived; once for an attempt.
 * wireguard-go may complete both a response and an initiation that arrive together (`ConsumeMessageResponse` does not check
 * the state again under its write lock), and then sends with keys that the other end lacks. They arrive together when that end
 * answers an initiation and then creates the peer again. WireGuard itself would notice after 15 s.
 */
function takeOneWay(attempt: Attempt, peer: DesiredPeer, present: ObservedPeer, now: number): boolean {
  if (attempt.oneWay?.isReplaced) return false
  const isOneWay = peer.awaitsFirstHello && isOnlyHandshakes(present.receivedBytes)
  const since = attempt.oneWay?.since ?? now
  attempt.oneWay = isOneWay ? { since, isReplaced: now - since >= ONE_WAY_AFTER_MS } : undefined
  return attempt.oneWay?.isReplaced ?? false
}

/** Whether the bytes are one response and a few initiations. A device has no counter for data alone. */
function isOnlyHandshakes(receivedBytes: number): boolean {
  const initiations = (receivedBytes - HANDSHAKE_BYTES.response) / HANDSHAKE_BYTES.initiation
  return Number.isInteger(initiations) && initiations >= 0 && initiations <= INITIATIONS_MAX
}

// Finds peers behind NAT whose new device stays silent. WireGuard drops an initiation unless its timestamp is later than the
// peer's last one (the WireGuard paper, 5.1), and a host may boot with an earlier clock. This node cannot initiate in its
// place, so it creates the peer again, which forgets the timestamp.

/** Added to the interval of the peer's keepalives. Recreating a peer that has a session would interrupt it. */
export const SILENCE_MARGIN_MS = 3_000

interface Device {
  instance: string
  /** Null once the device has sent something, or its peer was created again. */
  silent: { since: number; receivedBytes: number } | null
}

class SilentPeers {
  #devices = new Map<string, Device>()

  /** The keys of the peers to create again, each once for an instance of its device. `now` is monotonic. */
  take(desired: readonly DesiredPeer[], observed: ReadonlyMap<string, ObservedPeer>, now: number): string[] {
    const before = this.#devices
    this.#devices = new Map()
    return desired.flatMap(({ publicKey, instance, keepalivesFromPeerSeconds }) => {
      const present = observed.get(publicKey)
      if (keepalivesFromPeerSeconds === undefined || !present) return []
      const { receivedBytes } = present
      const known = before.get(publicKey)
      // After a start of this daemon, any device may be new.
      const device = known?.instance === instance ? known : { instance, silent: { since: now, receivedBytes } }
      this.#devices.set(publicKey, device)
      // A peer that never sent anything has no timestamp.
      if (receivedBytes === 0 || device.silent?.receivedBytes !== receivedBytes) device.silent = null
      if (!device.silent || now - device.silent.since < keepalivesFromPeerSeconds * 1_000 + SILENCE_MARGIN_MS) return []
      device.silent = null
      return [publicKey]
    })
  }
}
