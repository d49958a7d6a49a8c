/**
 * Checks that VXLAN passes inside the tunnel. A host's rule that drops the UDP port of VXLAN on every interface drops it
 * there too, while the tunnel's own probes and hellos pass. A pair that passes is checked again only after some activity.
 */
import type { Clock } from "../../base/clock.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { PATH_CHECK_INTERVAL_MS, PATH_TURN_MS, PATHS_PER_TURN_MAX } from "./path-monitor.ts"
import type { ProbeWay } from "./probe-attempt.ts"
import type { Prober } from "./prober.ts"

/** The time between two checks of a peer that passes, which ends before a turn. Other peers are checked in every turn. */
const TUNNEL_CHECK_INTERVAL_MS = PATH_CHECK_INTERVAL_MS - PATH_TURN_MS / 2

export interface TunnelledPeer {
  peer: NodeRecord
  /** When the peer last answered a hello in the tunnel. Like all times here, it is on the monotonic clock. */
  helloAt: number | null
  /** Returns a value that changes when the pair needs another check, or null if that is unknown. */
  activity: () => string | null
}

interface PairState {
  /** When the last probe was answered; null if it was not. */
  answeredAt: number | null
  /** The end of the first of the probes in a row that the peer's running daemon has not answered. */
  lostSince: number | null
  isBlocked: boolean
  /** When the next check is due. It is infinite during a check. */
  dueAt: number
  /** The activity before the last probe. */
  activity?: string | null
}

export class TunnelledVxlan {
  #pairs = new Map<string, PairState>()

  constructor(
    private readonly prober: Pick<Prober, "passesInTunnel">,
    private readonly clock: Pick<Clock, "monotonic">,
    private readonly way: Exclude<ProbeWay, "plain">,
  ) {}

  isBlocked(nodeId: string): boolean {
    return this.#pairs.get(nodeId)?.isBlocked ?? false
  }

  /** Returns when the node answered the last probe, or null if it did not. */
  answeredAt(nodeId: string): number | null {
    return this.#pairs.get(nodeId)?.answeredAt ?? null
  }

  /**
   * Checks the peers that are due. `peers` lists all nodes to which frames take this way through a working tunnel; the
   * state of other nodes is dropped. Never rejects.
   */
  async check(peers: readonly TunnelledPeer[]): Promise<void> {
    const now = this.clock.monotonic()
    const fresh = (): PairState => ({ answeredAt: null, lostSince: null, isBlocked: false, dueAt: now })
    const pairs = peers.map((each) => ({ ...each, state: this.#pairs.get(each.peer.id) ?? fresh() }))
    this.#pairs = new Map(pairs.map(({ peer, state }) => [peer.id, state]))
    const due = pairs.filter(({ state }) => state.dueAt <= now).sort((a, b) => a.state.dueAt - b.state.dueAt)
    const turn: typeof due = []
    for (const pair of due) {
      if (turn.length === PATHS_PER_TURN_MAX) break
      const { state } = pair
      const activity = pair.activity()
      const isIdle = state.answeredAt !== null && activity !== null && activity === state.activity
      state.activity = activity
      state.dueAt = isIdle ? now + TUNNEL_CHECK_INTERVAL_MS : Number.POSITIVE_INFINITY
      if (!isIdle) turn.push(pair)
    }
    if (turn.length === 0) return
    // Known faults are not confirmed through the leader again: they last until a probe is answered.
    const withoutRound = new Set(turn.flatMap(({ peer, state }) => (state.isBlocked ? peer.id : [])))
    const nodes = turn.map(({ peer }) => peer)
    const results = await this.prober.passesInTunnel(nodes, withoutRound, this.way)
    const end = this.clock.monotonic()
    for (const { peer, helloAt, state } of turn) {
      const passes = results.get(peer.id)
      state.answeredAt = passes ? end : null
      if (passes) Object.assign(state, { lostSince: null, isBlocked: false })
      else if (passes === false) {
        // A hello between two lost probes shows that the tunnel itself works, and is not changing its path.
        state.isBlocked ||= state.lostSince !== null && helloAt !== null && helloAt > state.lostSince
        state.lostSince ??= end
      } else if (!state.isBlocked) state.lostSince = null
      state.dueAt = state.lostSince === null ? now + TUNNEL_CHECK_INTERVAL_MS : now
    }
  }
}
