/**
 * Checks that the VXLAN of unencrypted networks passes inside the tunnel. A host's rule that drops UDP port 4789 on every
 * interface drops it there too, while the tunnel's own probes and hellos pass.
 */
import type { Clock } from "../../base/clock.ts"
import type { NodeRecord } from "../../model/node.ts"
import { PATHS_PER_TURN_MAX } from "./path-monitor.ts"
import type { Prober } from "./prober.ts"

/** Time between two checks of a pair that passes. Others are checked in every turn. */
const TUNNEL_CHECK_INTERVAL_MS = 60_000
/** One probe can be lost while the tunnel changes its path. */
const LOSSES_OF_A_FAULT = 2

interface PairState {
  /** Probes in a row that the peer's running daemon has not received or answered. */
  losses: number
  /** On the monotonic clock; infinite during a check. */
  dueAt: number
}

export class TunnelledVxlan {
  #pairs = new Map<string, PairState>()

  constructor(
    private readonly prober: Pick<Prober, "passesInTunnel">,
    private readonly clock: Pick<Clock, "monotonic">,
  ) {}

  isBlocked(nodeId: string): boolean {
    return (this.#pairs.get(nodeId)?.losses ?? 0) >= LOSSES_OF_A_FAULT
  }

  /** `peers`: all whose unencrypted networks use a working tunnel. Others are forgotten. Never rejects. */
  async check(peers: readonly NodeRecord[]): Promise<void> {
    const now = this.clock.monotonic()
    const pairs = peers.map((peer) => ({ peer, state: this.#pairs.get(peer.id) ?? { losses: 0, dueAt: now } }))
    this.#pairs = new Map(pairs.map(({ peer, state }) => [peer.id, state]))
    const due = pairs.filter(({ state }) => state.dueAt <= now).sort((a, b) => a.state.dueAt - b.state.dueAt)
    const turn = due.slice(0, PATHS_PER_TURN_MAX)
    for (const { state } of turn) state.dueAt = Number.POSITIVE_INFINITY
    // A known fault needs no further round through the leader: it lasts until a probe is answered.
    const withoutRound = new Set(peers.map(({ id }) => id).filter((id) => this.isBlocked(id)))
    const results = await this.prober.passesInTunnel(
      turn.map(({ peer }) => peer),
      withoutRound,
    )
    for (const { peer, state } of turn) {
      const passes = results.get(peer.id)
      if (passes !== undefined) state.losses = passes ? 0 : state.losses + 1
      state.dueAt = state.losses === 0 ? now + TUNNEL_CHECK_INTERVAL_MS : now
    }
  }
}
