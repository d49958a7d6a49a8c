/** What probes show of the routes of one group on this node, whether it runs their router or stands by. */
import { familyOf } from "../../model/addresses/ip.ts"
import type { Obstacle, RouteGroup, TakeoverQuestion } from "../../model/routing/router-namespace.ts"
import { isIn, type RouteTarget } from "../../model/routing/route-probe.ts"
import { destinationsOf } from "../../model/routing/settings.ts"
import { RouteWatch, type RouteWatchOptions, type WatchSource } from "./route-watch.ts"

/** A node that stands by is probed for this long after the router's node has asked it to. */
export const QUESTION_KEPT_MS = 10_000
/** A router that fails within this time of its node's offer, and has never passed, shows that the offer was wrong. */
const OFFER_KEPT_MS = 60_000
/** A node whose offer was wrong makes no further one for this long, so that the router does not move to and fro. */
export const HOLD_DOWN_MS = 600_000

export class RouterHealth {
  /** The watches of the prefixes that the host has a route and a carrier for. */
  readonly #watches = new Map<string, RouteWatch>()
  /** These three times are monotonic. */
  #askedAt = Number.NEGATIVE_INFINITY
  #offeredAt = Number.NEGATIVE_INFINITY
  #heldUntil = Number.NEGATIVE_INFINITY

  constructor(private readonly deps: RouteWatchOptions) {}

  /** Whether this node needs probes while it stands by: it is asked to take over, or waits for a fault to end. */
  get needsTrial(): boolean {
    const isAsked = this.deps.clock.monotonic() - this.#askedAt < QUESTION_KEPT_MS
    return isAsked || this.#watches.values().some((watch) => obstacleOf(watch) !== null)
  }

  /** The targets whose probes have passed this host last. */
  get targets(): RouteTarget[] {
    return [...this.#watches.values()].flatMap(({ path }) => path.known ?? [])
  }

  /** Whether each obstacle is a firewall that has never passed a probe, and so may admit the workloads. */
  get mayBeFiltered(): boolean {
    return this.#watches.values().every((watch) => obstacleOf(watch) === null || watch.fault?.kind === "filter")
  }

  watchOf(prefix: string): RouteWatch | undefined {
    return this.#watches.get(prefix)
  }

  /** Probes the `carried` prefixes from `source`. Call it whenever either may have changed, and every few seconds. */
  follow(carried: readonly string[], source: WatchSource | null): void {
    for (const [prefix, watch] of this.#watches) {
      if (carried.includes(prefix)) continue
      watch.close()
      this.#watches.delete(prefix)
    }
    const now = this.deps.clock.monotonic()
    for (const prefix of carried) {
      const watch = this.#watches.getOrInsertComputed(prefix, () => new RouteWatch(this.deps, prefix))
      watch.setSource(source)
      const hasNeverPassed = source?.isRouter && watch.isDecided && !watch.hasPassed && obstacleOf(watch) !== null
      if (hasNeverPassed && now - this.#offeredAt < OFFER_KEPT_MS) this.#heldUntil = now + HOLD_DOWN_MS
    }
  }

  /** Drops the faults that were found earlier. Call it when this node cannot be probed any more. */
  forget(): void {
    for (const watch of this.#watches.values()) watch.reset()
  }

  obstacles({ routes }: RouteGroup): Obstacle[] {
    return routes.flatMap((route) => {
      const watched = destinationsOf(route).filter((prefix) => this.#watches.has(prefix))
      return watched.flatMap((prefix, at) => {
        const why = obstacleOf(this.#watches.get(prefix)!)
        return why === null
          ? []
          : { routeId: route.id, why, ...(at > 0 && familyOf(prefix) === 6 && { isPartial: true }) }
      })
    })
  }

  /** Records that the router's node looks for a better one, which starts the probes of this node. */
  ask({ targets }: TakeoverQuestion): void {
    this.#askedAt = this.deps.clock.monotonic()
    for (const [prefix, { path }] of this.#watches) path.known ??= targets.find((each) => isIn(prefix, each)) ?? null
  }

  /**
   * Returns why this node does not offer to take the router over, or records its offer and returns null. A node that
   * cannot be probed offers itself only if the router's node is known to fail, which `needsProbes` denies.
   */
  whyNoOffer(canBeProbed: boolean, needsProbes = false): string | null {
    const now = this.deps.clock.monotonic()
    if (now < this.#heldUntil) return "has failed to carry the route after its last takeover"
    // The probes of a host that is short of a resource find no obstacle, because their loss proves nothing.
    const hasPassed = canBeProbed && this.#watches.values().every((watch) => watch.hasPassed)
    const shortage = hasPassed ? null : this.deps.drops.reason()
    if (shortage !== null) return `cannot be probed: ${shortage}`
    if (!canBeProbed && needsProbes) return "cannot be probed"
    if (canBeProbed && !this.#watches.values().every(({ isDecided }) => isDecided)) return "has not been probed yet"
    this.#offeredAt = now
    return null
  }

  close(): void {
    this.follow([], null)
  }
}

function obstacleOf({ fault }: RouteWatch): string | null {
  return fault && fault.kind !== "connections" ? fault.symptom : null
}
