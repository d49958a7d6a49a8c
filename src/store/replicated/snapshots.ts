/** Snapshots for servers that lag too far: the snapshots that this server offers, and the snapshot that it fetches. */
import { RAFT_SNAPSHOT_IDLE_TICKS, RAFT_SNAPSHOTS_MAX } from "../limits.ts"
import type { Raft } from "../../raft/raft.ts"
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
  /** Whether another server has fetched part of this state, which proves that the offer has arrived. */
  isFetched: boolean
}

export class SnapshotPins {
  /** The pinned states, by the index of their last applied entry. */
  readonly #states = new Map<number, PinnedState>()
  /** The index of the snapshot that each server was offered last. */
  readonly #offered = new Map<NodeId, number>()

  get isEmpty(): boolean {
    return this.#states.size === 0
  }

  /** Pins the current state, unless it is pinned already. Returns false if too many states are pinned. */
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

  /** Handles lost messages to a server. If a snapshot offer may have been among them, forgets it and returns true. */
  messagesLost(to: NodeId): boolean {
    const index = this.#offered.get(to)
    if (index === undefined || this.#states.get(index)?.isFetched) return false
    return this.#offered.delete(to)
  }

  /**
   * Records that a server has the log up to `matchIndex`. If that ends the server's snapshot transfer, the pinned state
   * is released, unless it is also offered to another server.
   */
  acknowledged(by: NodeId, matchIndex: number): void {
    const index = this.#offered.get(by)
    if (index === undefined || matchIndex < index) return
    this.#offered.delete(by)
    const state = this.#states.get(index)
    if (state && ![...this.#offered.values()].includes(index)) this.#drop(index, state)
  }

  /** Call on each tick. Releases the pinned states that no server needs, and reports failed transfers to Raft. */
  follow(raft: Raft, members: Iterable<NodeId>, tick: number): void {
    for (const id of members) this.acknowledged(id, raft.progress(id)?.matchIndex ?? 0)
    for (const id of this.tick(tick)) raft.snapshotFailed(id)
  }

  /**
   * Releases the pinned snapshots that no server is fetching any more. Returns the servers to which they were offered.
   */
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
  #offer: Offer | null = null
  #stage: Stage | null = null

  /** `fetch` starts to fetch a snapshot. `fetched` must be called when that fetch ends. */
  constructor(private readonly fetch: (offer: SnapshotOffer) => void) {}

  /** The fetched state, until it is installed. */
  get stage(): Stage | null {
    return this.#stage
  }

  begin(offer: Offer): void {
    if (this.#offer !== null || this.#stage !== null) return
    this.#offer = offer
    this.fetch({ from: offer.from, index: offer.snapshot.index, term: offer.snapshot.term })
  }

  /**
   * Ends the fetch of a snapshot. `stage` holds the fetched state, or is null if the fetch failed. `accepts` passes the
   * offer to the Raft core and returns whether the core will install the snapshot.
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
