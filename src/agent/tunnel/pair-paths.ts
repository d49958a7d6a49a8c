/**
 * The paths to one peer, as endpoints of WireGuard: which to probe when, and which to use. Both ends rank them alike,
 * since each packet that arrives sets the receiver's endpoint to its source (the WireGuard paper, 2.1).
 */
import { isLinkEndpoint, isRelayed } from "../../model/tunnel/addresses.ts"

/** Time between two probes: of a path that has traffic or is in doubt, of an idle one, and of a better one. */
export const PROBE_INTERVAL_MS = { fast: 200, idle: 5_000, retry: 2_000 }
/** After this many probes without an answer the other paths are probed too, and then the path is given up. */
const LOST_IN_DOUBT = 2
export const LOST_MAX = 4
/** Without a path, all are probed fast for this long. */
const FAST_SEARCH_MS = 3_000
/** An older answer proves nothing, and may be a replay. */
export const ANSWER_AGE_MAX_MS = 5_000
const PATHS_MAX = 48
/** A timer may fire slightly early. */
const TIMER_SLACK_MS = 20
/** Of a longer interval, which would otherwise take a round more whenever its first round was late. */
const TIMER_SLACK_SHARE = 0.02

export const RANK = { direct: 0, relay: 1, link: 2, relayOverLink: 3 }

export interface Path {
  endpoint: string
  sentAt: number
  /** Probes since the last answer. */
  lost: number
  works: boolean
  /** The end that reaches the relay by a TLS link; `self` if both do. */
  overLink: "self" | "peer" | null
  /** This node's endpoint as the peer has seen it. */
  seen: string | null
}

export function rankOf({ endpoint, overLink }: Pick<Path, "endpoint"> & Partial<Path>): number {
  if (isRelayed(endpoint)) return overLink ? RANK.relayOverLink : RANK.relay
  return isLinkEndpoint(endpoint) ? RANK.link : RANK.direct
}

export interface Round {
  now: number
  /** The likeliest first. */
  candidates: readonly string[]
  hasTraffic: boolean
  /** Stretches all intervals. */
  slowdown: number
}

/** Times are monotonic. */
export class PairPaths {
  /** The best that works. */
  chosen: Path | null = null
  /** The device's endpoint, as last read. */
  present: string | null = null
  readonly #paths = new Map<string, Path>()
  /** Null while the chosen path answers. */
  #doubtSince: number | null

  /** The direct paths of a new pair get as long to answer as a chosen one. */
  constructor(now: number) {
    this.#doubtSince = now + LOST_IN_DOUBT * PROBE_INTERVAL_MS.fast
  }

  isInDoubt(now: number): boolean {
    return this.#doubtSince !== null && now >= this.#doubtSince - TIMER_SLACK_MS
  }

  /** Whether the last probe of the chosen path has had no answer for a whole interval. */
  isLate(now: number): boolean {
    const { lost = 0, sentAt = now } = this.chosen ?? {}
    return lost > 1 || (lost === 1 && now - sentAt >= PROBE_INTERVAL_MS.fast - TIMER_SLACK_MS)
  }

  /** Whether the next round is due after the fast interval. */
  isUrgent(now: number): boolean {
    const isSearching = this.#doubtSince !== null && now < this.#doubtSince + FAST_SEARCH_MS
    return isSearching || (this.chosen?.lost ?? 0) > 0 || this.#isUnconfirmed(this.present)
  }

  /**
   * The endpoint for the device; null: none is known to work. One that a packet of the peer has set stays while it is
   * probed, unless it is worse: the peer's NAT may have changed its port.
   */
  endpoint(hasSession: boolean): string | null {
    const { chosen, present } = this
    const isAsGood = present !== null && rankOf({ endpoint: present }) <= (chosen ? rankOf(chosen) : RANK.direct)
    return hasSession && isAsGood && this.#isUnconfirmed(present) ? present : (chosen?.endpoint ?? null)
  }

  #isUnconfirmed(endpoint: string | null): boolean {
    const path = endpoint === null ? undefined : this.#paths.get(endpoint)
    return endpoint !== null && !path?.works && (path?.lost ?? 0) <= LOST_MAX
  }

  /** Returns the endpoints to probe now. */
  nextRound(round: Round): string[] {
    const { now, candidates, slowdown } = round
    const { chosen, present } = this
    if (chosen && chosen.lost >= LOST_IN_DOUBT) this.#doubtSince ??= now
    const wanted = new Set([chosen?.endpoint, present, ...candidates].filter((each) => each != null))
    for (const [endpoint, path] of this.#paths)
      if (!wanted.has(endpoint) && now - path.sentAt > ANSWER_AGE_MAX_MS) this.#paths.delete(endpoint)
    const due = [...wanted].filter((endpoint) =>
      this.#takeTurn(endpoint, now, slowdown * this.#intervalOf(endpoint, round)),
    )
    for (const path of this.#paths.values())
      if (path !== chosen && now - path.sentAt > PROBE_INTERVAL_MS.retry) path.works = false
    this.#choose(now)
    return due
  }

  #intervalOf(endpoint: string, { now, hasTraffic }: Round): number {
    const { fast, idle, retry } = PROBE_INTERVAL_MS
    const { chosen } = this
    if (endpoint === chosen?.endpoint) return hasTraffic || chosen.lost > 0 ? fast : idle
    if (endpoint === this.present && this.#isUnconfirmed(endpoint)) return fast
    if (!this.#isWorthProbing(endpoint, now)) return Number.POSITIVE_INFINITY
    return this.#doubtSince !== null && now < this.#doubtSince + FAST_SEARCH_MS ? fast : retry
  }

  #isWorthProbing(endpoint: string, now: number): boolean {
    return this.isInDoubt(now) || rankOf({ endpoint }) < (this.chosen ? rankOf(this.chosen) : RANK.relay)
  }

  /** Whether to probe an endpoint at once from which the peer has probed, or which it has offered. */
  takeHint(endpoint: string, now: number): boolean {
    const isWanted = this.chosen === null || this.#isWorthProbing(endpoint, now)
    return isWanted && !this.#paths.get(endpoint)?.works && this.#takeTurn(endpoint, now, PROBE_INTERVAL_MS.fast)
  }

  #takeTurn(endpoint: string, now: number, intervalMs: number): boolean {
    const known = this.#paths.get(endpoint)
    const slackMs = Math.max(TIMER_SLACK_MS, intervalMs * TIMER_SLACK_SHARE)
    const isDue = known ? now - known.sentAt >= intervalMs - slackMs : this.#paths.size < PATHS_MAX
    if (!isDue || !Number.isFinite(intervalMs)) return false
    const path = known ?? { endpoint, sentAt: now, lost: 0, works: false, overLink: null, seen: null }
    this.#paths.set(endpoint, path)
    path.sentAt = now
    if (++path.lost > LOST_MAX) path.works = false
    return true
  }

  takeAnswer(endpoint: string, answer: Pick<Path, "overLink" | "seen">, now: number): void {
    const path = this.#paths.get(endpoint)
    if (!path) return
    Object.assign(path, answer, { lost: 0, works: true })
    this.#choose(now)
  }

  /** Among equals the device's endpoint wins, so that both ends settle on one. */
  #choose(now: number): void {
    const order = (path: Path) => 3 * rankOf(path) + (path.endpoint === this.present ? 0 : path === this.chosen ? 1 : 2)
    const working = [...this.#paths.values()].filter(({ works }) => works)
    this.chosen = working.sort((a, b) => order(a) - order(b))[0] ?? null
    if (this.chosen === null) this.#doubtSince ??= now
    else if (this.chosen.lost < LOST_IN_DOUBT) this.#doubtSince = null
  }
}
