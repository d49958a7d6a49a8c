/**
 * Moves a busy pair of nodes to another path. Each packet that arrives sets the peer's endpoint to its source (the
 * WireGuard paper, 2.1), so with traffic in both directions each end keeps the other on the old path, and one write
 * lasts for one packet. An endpoint that was set back is therefore held: it is written without pause until the old path
 * has drained.
 */
import { setImmediate as nextTurn } from "node:timers/promises"
import type { Clock } from "../../base/clock.ts"
import type { WireguardDevice } from "../../kernel/kernel.ts"
import type { ObservedPeer, PeerChange } from "../../model/tunnel/wireguard.ts"
import type { DesiredPeer } from "../../overlay/tunnel/desired.ts"

/**
 * How long an endpoint is rewritten continuously: longer than a round trip on the old path. The writing is done in
 * slices, between which other peers are updated.
 */
const HOLD_MS = 1_000
const SLICE_MS = 100
/** The most times that one endpoint is held. The limit exists because a peer may rightly send from another endpoint. */
export const HOLDS_MAX = 10

interface Verified {
  endpoint: string
  /**
   * How often the device showed another endpoint while no hold was active. The first time is the path change itself.
   */
  differed: number
  /** When the current hold ends, on the monotonic clock. */
  heldUntil: number
}

export class EndpointHold {
  /** The endpoints that probes have verified, by the peer's public key. */
  #verified = new Map<string, Verified>()

  constructor(private readonly clock: Clock) {}

  /** Starts a hold for each verified endpoint that the device has set back. Call after each reading of the device. */
  update(desired: readonly DesiredPeer[], observed: ReadonlyMap<string, ObservedPeer>): void {
    const before = this.#verified
    const now = this.clock.monotonic()
    this.#verified = new Map()
    for (const { publicKey, endpoint, isVerified } of desired) {
      if (!isVerified || endpoint === null) continue
      const known = before.get(publicKey)
      const state = known?.endpoint === endpoint ? known : { endpoint, differed: 0, heldUntil: 0 }
      this.#verified.set(publicKey, state)
      if (now < state.heldUntil || observed.get(publicKey)?.endpoint === endpoint) continue
      if (state.differed > 0 && state.differed <= HOLDS_MAX) state.heldUntil = now + HOLD_MS
      state.differed++
    }
  }

  held(): PeerChange[] {
    const now = this.clock.monotonic()
    return [...this.#verified].flatMap(([publicKey, { endpoint, heldUntil }]) =>
      now < heldUntil ? { publicKey, endpoint } : [],
    )
  }

  /** Rewrites the held endpoints without pause for `SLICE_MS`. */
  async write(device: Pick<WireguardDevice, "configure">): Promise<void> {
    const peers = this.held()
    const end = this.clock.monotonic() + SLICE_MS
    while (peers.length > 0 && this.clock.monotonic() < end) {
      await device.configure({ peers })
      await nextTurn()
    }
  }
}
