/**
 * The snapshot that this server fetches because it lags too far. Once it has arrived, the core receives the leader's
 * offer as if the data had come with it. Only one is fetched at a time.
 */
import type { MessageOf } from "../../raft/messages.ts"
import type { Stage } from "../tables/backend.ts"
import type { SnapshotOffer } from "./driver-environment.ts"

type Offer = MessageOf<"installSnapshot">

export class IncomingSnapshot {
  readonly #fetch: (offer: SnapshotOffer) => void
  #offer: Offer | null = null
  #stage: Stage | null = null

  /** `fetch` starts to fetch; `fetched` must be called when it ends. */
  constructor(fetch: (offer: SnapshotOffer) => void) {
    this.#fetch = fetch
  }

  /** The fetched state, until it is installed. */
  get stage(): Stage | null {
    return this.#stage
  }

  begin(offer: Offer): void {
    if (this.#offer !== null || this.#stage !== null) return
    this.#offer = offer
    this.#fetch({ from: offer.from, index: offer.snapshot.index, term: offer.snapshot.term })
  }

  /**
   * `stage`: the state; null if fetching it failed. `accepts` gives the offer to the core and returns whether it will
   * install it.
   */
  fetched(stage: Stage | null, accepts: (offer: Offer) => boolean): void {
    const offer = this.#offer
    this.#offer = null
    if (stage === null) return
    if (offer !== null && accepts(offer)) this.#stage = stage
    else stage.discard()
  }

  installed(): void {
    this.#stage = null
  }

  discard(): void {
    this.#stage?.discard()
    this.#stage = null
  }
}
