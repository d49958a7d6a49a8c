/**
 * The leader's work on the keys in etcd: writes snapshots, deletes old records, and keeps reading all that a server
 * with an empty store would need. If any of that is damaged, a new snapshot replaces it.
 */
import { asOvlError, type OvlError } from "../../base/errors.ts"
import { randomHex } from "../../base/random.ts"
import { takeTurn } from "../../linux/runtime/slices.ts"
import { systemRandom } from "../../linux/runtime/system-clock.ts"
import { leaderChanged } from "../errors.ts"
import { exportStateChunk, STATE_PIECE_MAX_BYTES, type StateChunk } from "../replicated/state-chunks.ts"
import type { EtcdContext } from "./context.ts"
import { damaged, isOutage } from "./errors.ts"
import { leaseIs, not, put, remove, revisionIs } from "./gateway.ts"
import { encodeChunk, firstPosition, type Snapshot, sealed } from "./layout.ts"
import type { LocalCopy } from "./local-copy.ts"
import type { LogReader } from "./log-reader.ts"
import { readChunks, readRecords } from "./reads.ts"

/** A snapshot is due when the records since the last one are larger than this, and than that snapshot. */
const SNAPSHOT_AFTER_BYTES = 4_194_304
/** The bytes of the snapshot and log in etcd that the leader reads at a time to check them for damage. */
const CHECK_STEP_BYTES = 131_072
const DELETE_SLICE_RECORDS = 1_000

type Write = (operations: object[], ...compare: object[]) => Promise<void>

export class LogUpkeep {
  snapshotsWritten = 0
  /** The error with which etcd has refused the last step of writing snapshots and deleting old records, or null. */
  refusal: OvlError | null = null
  #check: AsyncGenerator<number> | null = null
  /** The bytes that the integrity check of the snapshot and the log in etcd may still read in this step. */
  #allowance = 0
  #notBefore = 0
  #hadSnapshot = false

  constructor(
    private readonly context: EtcdContext,
    private readonly reader: LogReader,
    private readonly copy: LocalCopy,
  ) {}

  /** The size of the records since the last snapshot. */
  get logBytes(): number {
    return this.copy.position.bytes - (this.reader.overview?.snapshot?.position.bytes ?? 0)
  }

  /**
   * Checks the next part of the snapshot and log in etcd for damage. If there is damage or the log has grown long,
   * writes a new snapshot and deletes old records. Call it regularly. `lease` is this server's lease if it leads; a
   * server that does not lead passes null, and does nothing in etcd.
   */
  async step(lease: string | null): Promise<void> {
    const { clock, leaseMs, log } = this.context
    if (lease === null) this.#check = this.refusal = null
    if (lease === null || (this.refusal && clock.monotonic() < this.#notBefore)) return
    const snapshot = this.reader.overview?.snapshot ?? null
    this.#hadSnapshot ||= snapshot !== null
    try {
      const damage = await this.#checkSome(snapshot)
      const isDue = this.logBytes > Math.max(SNAPSHOT_AFTER_BYTES, (snapshot?.chunks ?? 0) * STATE_PIECE_MAX_BYTES)
      if (damage || isDue) await this.#replace(snapshot, lease)
      if (damage) this.context.onRepaired(damage.message)
      this.refusal = null
    } catch (thrown) {
      const error = asOvlError(thrown, "cannot write a snapshot to etcd")
      log.debug("upkeep of etcd's log failed, will retry", { why: error.message })
      this.#check = null
      this.#notBefore = clock.monotonic() + leaseMs
      if (!isOutage(error) && error.code !== "leader_changed") this.refusal = error
    }
  }

  /**
   * Checks the next part of the snapshot and log in etcd, and returns any damage. After it has read both to the end, it
   * pauses for a lease TTL and starts again.
   */
  async #checkSome(snapshot: Snapshot | null): Promise<OvlError | null> {
    const { clock, keys, leaseMs } = this.context
    if (!snapshot && this.#hadSnapshot) return damaged(keys.snapshot)
    if (clock.monotonic() < this.#notBefore) return null
    const check = this.#check ?? this.#readAll(snapshot)
    this.#check = check
    try {
      for (this.#allowance += CHECK_STEP_BYTES; this.#allowance > 0;) {
        const { done, value: bytes } = await check.next()
        this.#allowance = done ? 0 : this.#allowance - bytes
        if (!done) continue
        this.#check = null
        this.#notBefore = clock.monotonic() + leaseMs
      }
      return null
    } catch (thrown) {
      const error = asOvlError(thrown)
      this.#allowance = 0
      if (error.code !== "etcd_damaged") throw error
      return error
    }
  }

  async *#readAll(snapshot: Snapshot | null): AsyncGenerator<number> {
    const { logId, record: last } = this.copy.position
    if (snapshot) for await (const chunk of readChunks(this.context, snapshot)) yield chunk.length
    const from = snapshot?.position ?? firstPosition(logId)
    for await (const { value } of readRecords(this.context, from, last)) yield value.length
  }

  /**
   * Writes a new snapshot and deletes old records. The records since the former snapshot stay, so that a server that
   * lags a little needs no snapshot.
   */
  async #replace(former: Snapshot | null, lease: string): Promise<void> {
    const { gateway, keys, self, log } = this.context
    const write: Write = async (operations, ...compare) => {
      if (!(await gateway.transact([leaseIs(keys.server(self), lease), ...compare], operations))) throw leaderChanged()
    }
    const removeStatesExcept = (id: string) => {
      const [from, to] = keys.state(id)
      return [remove([keys.states[0], from]), remove([to, keys.states[1]])]
    }
    // The log is read first: etcd may have gone back to an older state, which this server must report instead of
    // overwriting. An attempt whose answer was lost may also have replaced the snapshot.
    await this.reader.sync()
    const { snapshot: current, revisionOf } = this.reader.overview!
    if (current?.id !== former?.id) throw leaderChanged()
    // A request that was repeated may arrive once more at any time. With these compares it cannot damage a snapshot.
    await write(removeStatesExcept(former?.id ?? ""), revisionIs(keys.snapshot, revisionOf(keys.snapshot)))
    const snapshot = await this.#writeState(write)
    const isComplete = not(revisionIs(keys.chunk(snapshot.id, 0)))
    await write([put(keys.snapshot, sealed(snapshot)), ...removeStatesExcept(snapshot.id)], isComplete)
    this.#check = null
    this.snapshotsWritten++
    log.debug("snapshot written to etcd", { index: snapshot.position.index, chunks: snapshot.chunks })
    await this.reader.sync()
    const old = [keys.log[0], keys.record(former?.position.record ?? 0)] as const
    for (;;) {
      const last = (await gateway.range(old, { limit: DELETE_SLICE_RECORDS, keys_only: true })).found.at(-1)
      if (!last) return
      await write([remove([old[0], `${last.key}\0`])])
    }
  }

  async #writeState(write: Write): Promise<Snapshot> {
    while (!this.copy.isApplied) await this.copy.settled()
    const snapshot = { id: randomHex(systemRandom, 16), chunks: 0, position: this.copy.position }
    const { tables, release } = this.copy.state.memtables.pin()
    try {
      for (let cursor: string | null = ""; cursor !== null; snapshot.chunks++) {
        const { bytes, next }: StateChunk = await exportStateChunk(() => tables, cursor, takeTurn)
        const key = this.context.keys.chunk(snapshot.id, snapshot.chunks)
        await write([put(key, encodeChunk(key, bytes))])
        cursor = next
      }
      return snapshot
    } finally {
      release()
    }
  }
}
