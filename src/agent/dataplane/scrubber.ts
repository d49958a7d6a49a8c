/**
 * The periodic check of a node on which nothing is known to be wrong. The kernel reports changes, so a scrub only has to
 * find what slipped past the notifications. It compares the host's own objects, and a bounded share of the networks and
 * endpoints, which take turns: its cost does not grow with the node, and a small node is compared whole each time. It
 * runs in short slices and stops at the first difference, which is then left to a reconcile.
 */
import type { Clock } from "../../base/clock.ts"

export const ENDPOINTS_PER_SCRUB = 8
/**
 * Row budget of one scrub. A network costs its remote endpoints plus ROWS_PER_NETWORK; an excess is charged to the
 * following scrubs.
 */
export const ROWS_PER_SCRUB = 200
const ROWS_PER_NETWORK = 100
/** A slice starts no further comparison after this time. Other work runs in the pause between two slices. */
const SLICE_MS = 1
const SLICE_PAUSE_MS = 1

/** True if the kernel is as desired. An error counts as a difference. */
export type Comparison = () => boolean

/** One kind of object that is compared round-robin. An object may be removed before it is compared. */
export interface ScrubbedObjects {
  ids: () => Iterable<string>
  matches: (id: string) => boolean
}

export interface ScrubberOptions {
  clock: Clock
  /** Run in every scrub. */
  host: readonly Comparison[]
  networks: ScrubbedObjects & { peerCount: (id: string) => number }
  endpoints: ScrubbedObjects
}

export interface ScrubResult {
  matches: boolean
  /** Processor time of all threads during the slices. */
  cpuMs: number
}

export class Scrubber {
  readonly #o: ScrubberOptions
  readonly #networks: Rotation
  readonly #endpoints: Rotation

  constructor(options: ScrubberOptions) {
    this.#o = options
    const { networks, endpoints } = options
    this.#networks = new Rotation(networks, ROWS_PER_SCRUB, (id) => ROWS_PER_NETWORK + networks.peerCount(id))
    this.#endpoints = new Rotation(endpoints, ENDPOINTS_PER_SCRUB, () => 1)
  }

  /** Starts a scrub in a later turn. The returned function cancels it. */
  start(onEnd: (result: ScrubResult) => void): () => void {
    const { clock, host } = this.#o
    const comparisons = [...host, ...this.#networks.next(), ...this.#endpoints.next()]
    let cpuMs = 0
    const slice = () => {
      const before = process.cpuUsage()
      const matches = this.#compareSome(comparisons)
      cpuMs += cpuMsSince(before)
      if (matches && comparisons.length > 0) cancel = clock.after(SLICE_PAUSE_MS, slice)
      else onEnd({ matches, cpuMs })
    }
    let cancel = clock.after(0, slice)
    return () => cancel()
  }

  /** Takes comparisons from the front of the list and runs them. */
  #compareSome(comparisons: Comparison[]): boolean {
    const { clock } = this.#o
    const end = clock.monotonic() + SLICE_MS
    try {
      while (comparisons.length > 0 && clock.monotonic() < end) if (!comparisons.shift()!()) return false
      return true
    } catch {
      // The reconcile meets the same error and reports it.
      return false
    }
  }
}

export function cpuMsSince(before: NodeJS.CpuUsage): number {
  const { user, system } = process.cpuUsage(before)
  return (user + system) / 1_000
}

/** Selects objects round-robin, at an average cost of `budget` per call (deficit round robin). */
class Rotation {
  /** Ids not yet compared in this round. */
  #waiting: string[] = []
  #credit = 0

  constructor(
    private readonly objects: ScrubbedObjects,
    private readonly budget: number,
    private readonly costOf: (id: string) => number,
  ) {}

  next(): Comparison[] {
    if (this.#waiting.length === 0) this.#waiting = [...this.objects.ids()]
    this.#credit = Math.min(this.#credit, 0) + this.budget
    const comparisons: Comparison[] = []
    while (this.#credit > 0 && this.#waiting.length > 0) {
      const id = this.#waiting.pop()!
      this.#credit -= this.costOf(id)
      comparisons.push(() => this.objects.matches(id))
    }
    return comparisons
  }
}
