/** Whole states for servers that lag too far: those that this server offers, and the one that it fetches. */
import { RAFT_SNAPSHOT_IDLE_TICKS, RAFT_SNAPSHOTS_MAX } from "../limits.ts"
import type { NodeId, Snapshot } from "../../raft/types.ts"
import type { PinnableTables, PinnedTables, Stage } from "../tables/backend.ts"
import type { ReadTables } from "../tables/tables.ts"
import type { MessageOf } from "../../raft/messages.ts"
import type { AppliedState } from "./applied-state.ts"
import { membersText } from "./raft-rows.ts"
import type { SnapshotOffer } from "./driver-environment.ts"

// States that are pinned while other servers fetch them. A pinned state keeps disk space from being reused, so few are
// pinned, and not for long.

/** How long an offered state stays pinned if the other server does not start to fetch it. */
const RAFT_SNAPSHOT_UNFETCHED_TICKS = 40

interface PinnedState extends PinnedTables {
  usedAt: number
  /** Some of it was fetched, so the offer has arrived. */
  isFetched: boolean
}

export class SnapshotPins {
  /** By the index of the last applied entry. */
  readonly #states = new Map<number, PinnedState>()
  /** The index of the snapshot that each server was offered last. */
  readonly #offered = new Map<NodeId, number>()

  /** Pins the present state, unless it is pinned already. Returns false if too many are. */
  pin(index: number, tables: PinnableTables, tick: number): boolean {
    const state = this.#states.get(index)
    if (state) {
      state.usedAt = tick
      return true
    }
    if (this.#states.size >= RAFT_SNAPSHOTS_MAX) return false
    this.#states.set(index, { ...tables.pin(), usedAt: tick, isFetched: false })
    return true
  }

  /** Pins the present state for a server that lags too far; null if too many states are pinned. */
  snapshotOf({ applied, members, memtables }: AppliedState, tick: number): Snapshot | null {
    if (!this.pin(applied.index, memtables, tick)) return null
    const { voters, learners } = members
    return { ...applied, configuration: { voters, learners }, data: new TextEncoder().encode(membersText(members)) }
  }

  offered(to: NodeId, index: number): void {
    this.#offered.set(to, index)
  }

  read(index: number, tick: number): ReadTables | undefined {
    const state = this.#states.get(index)
    if (state === undefined) return undefined
    state.usedAt = tick
    state.isFetched = true
    return state.tables
  }

  /** Messages to a server were lost. Returns whether an offer may have been among them: then it counts as not made. */
  messagesLost(to: NodeId): boolean {
    const index = this.#offered.get(to)
    if (index === undefined || this.#states.get(index)?.isFetched) return false
    return this.#offered.delete(to)
  }

  /** A server has the log up to `matchIndex`. If that ends its transfer, the state is released, unless another needs it. */
  acknowledged(by: NodeId, matchIndex: number): void {
    const index = this.#offered.get(by)
    if (index === undefined || matchIndex < index) return
    this.#offered.delete(by)
    const state = this.#states.get(index)
    if (state && ![...this.#offered.values()].includes(index)) this.#drop(index, state)
  }

  /** Releases states that are not fetched any more. Returns the servers to which they were offered. */
  tick(tick: number): NodeId[] {
    for (const [index, state] of this.#states) {
      const maxIdleTicks = state.isFetched ? RAFT_SNAPSHOT_IDLE_TICKS : RAFT_SNAPSHOT_UNFETCHED_TICKS
      if (tick - state.usedAt >= maxIdleTicks) this.#drop(index, state)
    }
    const failed = [...this.#offered].flatMap(([id, index]) => (this.#states.has(index) ? [] : [id]))
    for (const id of failed) this.#offered.delete(id)
    return failed
  }

  close(): void {
    for (const [index, state] of this.#states) this.#drop(index, state)
  }

  #drop(index: number, { release }: PinnedState): void {
    this.#states.delete(index)
    release()
  }
}

type Offer = MessageOf<"installSnapshot">

/**
 * The snapshot that this server fetches because it lags too far. Once it has arrived, the core receives the leader's
 * offer as if the data had come with it. Only one is fetched at a time.
 */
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
