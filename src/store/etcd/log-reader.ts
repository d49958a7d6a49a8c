/** Brings the local copy up to the end of the log in etcd, and refuses a log that does not continue it. */
import { asOvlError, messageOf, type OvlError } from "../../base/errors.ts"
import { Job } from "../../base/job.ts"
import { forEachInSlices } from "../../linux/runtime/slices.ts"
import type { EtcdContext } from "./context.ts"
import { damaged, prefixUsed, rewound } from "./errors.ts"
import { type KeyValue, put, revisionIs } from "./gateway.ts"
import {
  decodeBatch,
  decodeRecord,
  FORMAT,
  firstPosition,
  headValue,
  type LogRecord,
  mayDescend,
  nextTerm,
  type Overview,
  type RecordId,
  readOverview,
  sealed,
} from "./layout.ts"
import type { LocalCopy } from "./local-copy.ts"
import { readChunks, readRecords } from "./reads.ts"

/** What etcd needs for a record besides its value, roughly. */
const RECORD_OVERHEAD_BYTES = 256
/** A watch is replaced after this many lease TTLs, because a broken watch may just stay silent. */
const WATCH_LIFETIME_TTLS = 3

export class LogReader {
  /** The last record that was read. It is beyond the copy's position while a batch is incomplete. */
  tip: RecordId
  /** The owner, head, snapshot and server keys as the last successful `sync` read them from etcd, at `syncedAt`. */
  overview: Overview | null = null
  syncedAt: number | null = null
  /** The error of the last `sync`. */
  fault: OvlError | null = null
  isLoadingSnapshot = false
  #parts: Uint8Array[] = []
  /**
   * The error while the local copy has changes that etcd lacks. As long as it is set, no snapshot may replace the copy.
   */
  #rewind: OvlError | null = null
  #isWatching = false
  /** Catches up with etcd. It resolves when reads show everything that etcd had at the time of the call. */
  readonly sync = new Job(() => this.#sync(), { isDeferred: true }).run

  /** `onChange` is called after each `sync` and each election. */
  constructor(
    private readonly context: EtcdContext,
    private readonly copy: LocalCopy,
    private readonly onChange: () => void,
  ) {
    this.tip = copy.position
  }

  /**
   * Takes a record of the log in etcd if it directly follows the last record that was read. A batch of records that was
   * left incomplete is dropped when the next batch begins.
   */
  accept(record: LogRecord): void {
    if (record.previous.chain !== this.tip.chain || this.isLoadingSnapshot) return
    const parts = [...(record.isFirst ? [] : this.#parts), record.part]
    if (record.isLast) this.#append(parts.length === 1 ? record.part : Buffer.concat(parts), record)
    else this.tip = record
    this.#parts = record.isLast ? [] : parts
  }

  /**
   * Applies records as etcd sends them, while `isWanted`. The watch only saves time: `sync` finds whatever it misses.
   */
  async watch(isWanted: () => boolean): Promise<void> {
    if (this.#isWatching) return
    this.#isWatching = true
    const { clock, leaseMs, log } = this.context
    const lifetimeMs = WATCH_LIFETIME_TTLS * leaseMs
    while (isWanted()) {
      const startedAt = clock.monotonic()
      await this.#watchFor(lifetimeMs, isWanted).catch((why) =>
        log.debug("watch of etcd ended", { why: messageOf(why) }),
      )
      // A watch that has failed early is not restarted until the next call.
      if (clock.monotonic() - startedAt < leaseMs) break
    }
    this.#isWatching = false
  }

  async #watchFor(lifetimeMs: number, isWanted: () => boolean): Promise<void> {
    const { gateway, keys } = this.context
    for await (const changed of gateway.watch(keys.log, lifetimeMs)) {
      if (!isWanted()) break
      let isComplete = changed.length > 0
      const take = ({ value }: KeyValue) => {
        const record = decodeRecord(value)
        if (record) this.accept(record)
        isComplete &&= record !== null && record.record <= this.tip.record
      }
      const { term } = this.copy.position
      await forEachInSlices(changed, take, 1)
      // After an election or a gap in the records, a full `sync` follows, which also reads the leases.
      await (isComplete && term === this.copy.position.term ? this.copy.settled() : this.sync())
    }
  }

  #append(bytes: Uint8Array, { record, chain }: RecordId): void {
    const { commands, elected } = decodeBatch(bytes)
    const before = this.copy.position
    this.tip = { record, chain }
    const position = {
      ...before,
      ...this.tip,
      ...(elected && nextTerm(before, elected)),
      index: before.index + commands.length,
      bytes: before.bytes + bytes.length + RECORD_OVERHEAD_BYTES,
    }
    this.copy.append(position, commands)
    if (elected) this.onChange()
  }

  async #sync(): Promise<void> {
    try {
      this.overview = await this.#follow()
      this.syncedAt = this.context.clock.monotonic()
      this.fault = this.#rewind = null
    } catch (thrown) {
      this.fault = asOvlError(thrown, "cannot read from etcd")
      if (this.fault.code === "etcd_rewound") this.#rewind = this.fault
      throw this.fault
    } finally {
      this.onChange()
    }
  }

  /**
   * Reads the overview and catches up with the log. `damage` is what this server has just tried to repair; the overview
   * is read again because another server may have been faster.
   */
  async #follow(damage?: OvlError): Promise<Overview> {
    const { gateway, keys } = this.context
    // The last known record is noted before etcd is read, because records that arrive during the read may be newer than
    // its answer.
    const known = this.tip
    const overview = await readOverview(gateway, keys)
    const { owner, head, snapshot } = overview
    if (owner) this.#checkOwner(owner)
    if (!owner || !head || !mayContinue(head, known)) {
      if (damage) throw damage
      return this.#follow(await this.#repair(overview))
    }
    try {
      await this.#catchUp(head.record, overview)
    } catch (thrown) {
      // Missing records are no damage if the leader has written a snapshot meanwhile, and deleted what that replaces.
      if (!isDamage(thrown) || (await readOverview(gateway, keys)).snapshot?.id === snapshot?.id) throw thrown
      return this.#follow()
    }
    return overview
  }

  #checkOwner({ clusterId, logId }: { clusterId: string; logId: string }): void {
    const { prefix } = this.context.keys
    if (clusterId !== this.context.clusterId) throw prefixUsed(prefix, `cluster ${clusterId}`)
    if (this.copy.position.logId === "") this.tip = this.copy.position = firstPosition(logId)
    if (this.copy.position.logId !== logId) throw prefixUsed(prefix, "another restore of this cluster")
  }

  async #catchUp(last: number, { snapshot }: Overview): Promise<void> {
    try {
      return await this.#readUpTo(last)
    } catch (thrown) {
      if (!isDamage(thrown)) throw thrown
      if (this.#rewind || !snapshot || snapshot.position.record <= this.tip.record) throw this.#rewind ?? thrown
    }
    const { position } = snapshot
    if (!mayDescend(position, this.copy.position)) throw rewound(this.copy.position.record)
    this.context.log.info("loading a snapshot from etcd", { from: this.copy.position.index, to: position.index })
    this.isLoadingSnapshot = true
    try {
      await this.copy.install(position, readChunks(this.context, snapshot))
      this.tip = position
    } finally {
      this.isLoadingSnapshot = false
    }
    await this.#readUpTo(last)
  }

  async #readUpTo(last: number): Promise<void> {
    for await (const record of readRecords(this.context, this.tip, last)) {
      this.accept(record)
      await this.copy.settled()
    }
    await this.copy.settled()
  }

  /**
   * Writes the owner and the head again, if the log in etcd has this server's last record and no gap after it. Returns
   * what was damaged.
   */
  async #repair({ owner, head, revisionOf }: Overview): Promise<OvlError> {
    const { gateway, keys, clusterId } = this.context
    const damage = damaged(owner ? keys.head : keys.owner)
    const known = this.tip
    const [own] = (await gateway.range(keys.record(known.record))).found
    if (!own || decodeRecord(own.value)?.chain !== known.chain) throw owner && head ? rewound(known.record) : damage
    await this.#readUpTo(Number.POSITIVE_INFINITY).catch((thrown) => isDamage(thrown) || Promise.reject(thrown))
    const { tip } = this
    const unchanged = [keys.owner, keys.head].map((key) => revisionIs(key, revisionOf(key)))
    const isLast = revisionIs([keys.record(tip.record + 1), keys.log[1]])
    const ownerValue = sealed({ format: FORMAT, clusterId, logId: this.copy.position.logId })
    const puts = [put(keys.owner, ownerValue), put(keys.head, headValue(tip))]
    if (await gateway.transact([...unchanged, isLast], puts)) this.context.onRepaired(damage.message)
    return damage
  }
}

/**
 * Returns whether a log that ends at `head` can contain the record `known`. For a longer log, the next record decides.
 */
function mayContinue(head: RecordId, known: RecordId): boolean {
  return known.record === 0 || head.record > known.record || head.chain === known.chain
}

function isDamage(thrown: unknown): boolean {
  return asOvlError(thrown).code === "etcd_damaged"
}
