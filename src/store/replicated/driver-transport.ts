/**
 * Connects the Raft driver to the daemon's peer connections, which carry Raft messages, and snapshots for servers that
 * lag too far. The lagging server fetches a snapshot in chunks and loads it beside its own state.
 */
import { OvlError } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import type { Message } from "../../raft/messages.ts"
import type { NodeId } from "../../raft/types.ts"
import { KEY_ROOM_MIN_BYTES } from "../limits.ts"
import type { Backend, Stage } from "../tables/backend.ts"
import type { ReadTables } from "../tables/tables.ts"
import { exportStateChunk, importStateChunk, type StateChunk } from "./state-chunks.ts"
import type { RaftConsensus } from "./raft-consensus.ts"
import type { RaftDriver } from "./driver.ts"
import type { SnapshotOffer } from "./driver-environment.ts"

/** The number of attempts to fetch one chunk of a snapshot before the whole fetch fails. */
const RAFT_SNAPSHOT_PIECE_ATTEMPTS_MAX = 20

/**
 * After a snapshot did not fit on the disk, at most this many further offers are skipped. A leader repeats an unfetched
 * offer every two seconds.
 */
const SKIPPED_OFFERS_MAX = 15

type Fetch = (from: NodeId, index: number, cursor: string) => Promise<StateChunk>

/**
 * Ids in messages are Raft ids (`raftIdOf`). Every method may be called at any time, also after the store was closed.
 */
export class DriverTransport {
  readonly #driver: RaftDriver
  #fetch: Fetch = () => Promise.reject(new Error("no transport is set"))
  /** The free space at the time when a fetched snapshot did not fit, and the number of offers skipped since. */
  #tooSmall: { roomBytes: number; skipped: number } | null = null

  constructor(
    private readonly consensus: RaftConsensus,
    private readonly backend: Backend,
    private readonly log: Log,
  ) {
    this.#driver = consensus.driver
    consensus.fetch = (offer) => void this.#fetchState(offer)
  }

  get self(): NodeId {
    return this.#driver.self
  }

  /** Takes a message of another server. The caller has checked the sender's certificate against `message.from`. */
  receive(message: Message): void {
    this.#driver.receive(message)
    this.consensus.scheduleMessage(message)
  }

  /** Sets the function that sends messages. Messages sent before this call are lost, which Raft allows. */
  setSend(send: (messages: readonly Message[]) => void): void {
    this.consensus.send = send
  }

  /** Sets the function that is called when the slow heartbeats of an idle cluster begin or end. */
  setOnPace(onPace: (isSlow: boolean) => void): void {
    this.consensus.onPace = onPace
  }

  /** Sets the function that requests a chunk of another server's state. `cursor` is "" for the first. */
  setFetch(fetch: Fetch): void {
    this.#fetch = fetch
  }

  /**
   * Answers another server's `fetch`. Pauses between pages of rows, so that the leader's clients wait for one page at
   * most. Throws `snapshot_expired` (not_found) if the state is no longer pinned.
   */
  snapshotChunk(index: number, cursor: string): Promise<StateChunk> {
    const pause = () => this.backend.endOfTurn()
    return exportStateChunk(() => this.#pinned(index), cursor, pause)
  }

  #pinned(index: number): ReadTables {
    const tables = this.#driver.pinnedSnapshot(index)
    if (!tables)
      throw new OvlError("snapshot_expired", `cannot send the state at entry ${index}: it is no longer pinned`)
    return tables
  }

  /** Reports that Raft messages to the server `id` were lost. */
  unreachable(id: NodeId): void {
    this.#driver.unreachable(id)
    this.consensus.scheduleProcess()
  }

  /** Reports that the leader's host reset its connection, so a new election need not wait for the timeout. */
  leaderReset(): void {
    this.consensus.leaderConnectionReset()
  }

  async #fetchState(offer: SnapshotOffer): Promise<void> {
    let stage: Stage | null = null
    let roomBytes = 0
    try {
      stage = await this.backend.stage()
      roomBytes = this.backend.measureRoom().recordBytes
      if (this.#hasChance(roomBytes)) await this.#loadState(offer, stage)
      else {
        stage.discard()
        stage = null
      }
    } catch (thrown) {
      if (thrown instanceof OvlError && thrown.code === "store_full") this.#tooSmall = { roomBytes, skipped: 0 }
      this.log.warn("cannot fetch the store's state from another server", { error: String(thrown) })
      stage?.discard()
      stage = null
    }
    this.#driver.snapshotFetched(stage)
    this.consensus.scheduleProcess()
  }

  /**
   * Decides whether to fetch an offered snapshot. After a snapshot did not fit on the disk, the next fetch waits until
   * there is more room, or until some offers were skipped, because the state may have shrunk by then.
   */
  #hasChance(roomBytes: number): boolean {
    const last = this.#tooSmall
    if (last && roomBytes <= last.roomBytes + KEY_ROOM_MIN_BYTES && last.skipped++ < SKIPPED_OFFERS_MAX) return false
    this.#tooSmall = null
    return true
  }

  async #loadState({ from, index }: SnapshotOffer, stage: Stage): Promise<void> {
    for (let cursor: string | null = ""; cursor !== null;) {
      const chunk: StateChunk = await this.#fetchChunk(from, index, cursor)
      await stage.load((tables) => importStateChunk(tables, chunk.bytes))
      cursor = chunk.next
    }
  }

  /** Retries a chunk several times, because connections break, before the whole fetch fails. */
  async #fetchChunk(from: NodeId, index: number, cursor: string): Promise<StateChunk> {
    for (let attempt = 1; ; attempt++) {
      try {
        return await this.#fetch(from, index, cursor)
      } catch (thrown) {
        if (attempt >= RAFT_SNAPSHOT_PIECE_ATTEMPTS_MAX) throw thrown
        await this.consensus.waitOneTick()
      }
    }
  }
}
