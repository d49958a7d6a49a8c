/**
 * The search for a direct path between two NATs, while hellos pass on another path. Each end offers the endpoints at
 * which others see it, opens its own NAT for those of the peer, and probes them when the peer has done the same.
 */
import type { Offer } from "./messages.ts"

export const SEARCH_MS = 8_000
/**
 * The pause between two searches for a direct path through the NATs. It is longer than the 30 s for which a Linux NAT
 * remembers an unanswered packet.
 */
export const SEARCH_PAUSE_MS = 45_000
/**
 * TTL of hole-punching packets: they pass the local NAT and expire before the peer's. At a Linux NAT, an inbound packet
 * that precedes the first outbound one would occupy the port that the peer needs.
 */
export const OPENING_TTL = 2

/** The state of NAT traversal with one peer. Times are monotonic. */
export class NatTraversal {
  /** The peer's latest offer. */
  #offer: Offer | null = null
  #until: number
  #hasDirect = false

  /** If `leads` is true, this node repeats a failed search for a direct path, and the peer follows. */
  constructor(
    private readonly leads: boolean,
    private readonly secret: string,
    now: number,
  ) {
    this.#until = now + SEARCH_MS
  }

  isSearching(now: number): boolean {
    return !this.#hasDirect && now < this.#until
  }

  search(now: number): void {
    this.#until = now + SEARCH_MS
  }

  tick(now: number, hasDirect: boolean): void {
    const isDue = this.#hasDirect || (this.leads && now >= this.#until + SEARCH_PAUSE_MS)
    if (!hasDirect && isDue) this.search(now)
    this.#hasDirect = hasDirect
  }

  /**
   * Returns this node's offer. The caller must open its NAT for the endpoints in `opened` before it sends the offer.
   */
  makeOffer(candidates: string[], now: number): Offer {
    return { secret: this.secret, candidates, opened: this.isSearching(now) ? (this.#offer?.candidates ?? []) : [] }
  }

  /** Records the peer's offer, and returns the endpoints to probe now. `own` lists where others see this node. */
  takeOffer(offer: Offer, own: readonly string[], now: number): string[] {
    const isOpen = own.some((endpoint) => offer.opened.includes(endpoint))
    const isNew = offer.secret !== this.#offer?.secret || offer.candidates.join() !== this.#offer.candidates.join()
    if (isNew || (isOpen && !this.leads)) this.search(now)
    this.#offer = offer
    return isOpen ? offer.candidates : []
  }
}
