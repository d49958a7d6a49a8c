/**
 * Tables on disk, in LMDB. Each commit is one LMDB transaction that runs outside the event loop and is durable when it
 * is acknowledged (`overlappingSync` off). Reads use one pinned read transaction, which is replaced after each commit,
 * so they only see durable data of a single commit.
 */
import { assert } from "../../base/assert.ts"
import { Timer } from "../../base/clock.ts"
import { messageOf, OvlError, tryOr } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import { dataDisk } from "../../linux/files/disk-thread.ts"
import type { DiskRoom } from "../../raft/messages.ts"
import { writeBegan, writeEnded } from "../../linux/files/stalled-writes.ts"
import { systemClock } from "../../linux/runtime/system-clock.ts"
import { rmSync } from "node:fs"
import { open } from "node:fs/promises"
import { join } from "node:path"
import { type Backend, type FileCheck, type PinnedTables, type Scratch, type Stage, storeFailed } from "./backend.ts"
import { storeClosed } from "../errors.ts"
import { explainFileError, lockStoreDirectory, storeFull, type StoreDirectory } from "./store-directory.ts"
import type { Generations } from "./generations.ts"
import { LmdbFile, type Root, withoutStackTrace } from "./lmdb-file.ts"
import { checkLmdbFile } from "./lmdb-file-check.ts"
import { LmdbReadTable, type Snapshot } from "./lmdb-tables.ts"
import { ScratchFile } from "./scratch-file.ts"
import { isWorthShrinking, removeCopy, replaceByCopy, spaceForCopy } from "./shrinking.ts"
import { DataFileGuard } from "./data-file-guard.ts"
import { DiskSpace, type PageUse } from "./disk-space.ts"
import { type CommitTables, type DurableTables, eachTable, type Tables } from "./tables.ts"
import { DiskWriteAheadFile } from "./write-ahead-file.ts"

/**
 * How many rows of a replaced or discarded set of tables each asynchronous commit deletes. The next constant is the
 * number for a synchronous commit.
 */
export const GENERATION_DROP_ROWS = 1_024
const GENERATION_DROP_INLINE_ROWS = 128

/** How long after a commit the backend checks whether its file should be shrunk. */
const SHRINK_DELAY_MS = 2_000
/**
 * The limits of shrinking the data file while the store runs. Commits wait for the copy, so it is abandoned after this
 * time, and not begun with more data than this.
 */
const SHRINK_MAX_MS = 3_000
const SHRINK_MAX_BYTES = 268_435_456

/**
 * Opens or creates `<dataDir>/store`. Throws like `lockStoreDirectory`, `data_foreign` (conflict) for a file of another
 * program, and `data_corrupt` for a damaged one. Such a file is not changed.
 */
export function openLmdbBackend(dataDir: string, log: Log): Backend {
  const directory = lockStoreDirectory(dataDir)
  try {
    const existing = checkLmdbFile(directory.dataFile)
    removeCopy(directory.path)
    const space = new DiskSpace(directory.path, log)
    return new LmdbBackend(directory, space, existing, log)
  } catch (thrown) {
    directory.release()
    throw explainFileError(dataDir, thrown)
  }
}

class LmdbBackend implements Backend {
  readonly tables: DurableTables
  readonly writeAhead: DiskWriteAheadFile
  readonly #directory: StoreDirectory
  readonly #space: DiskSpace
  readonly #log: Log
  readonly #guard: DataFileGuard
  readonly #shrinkTimer = new Timer(systemClock, () => this.#shrinkIfQuick())
  #file: LmdbFile
  /** The most data with which the file is shrunk while the store runs. The limit falls after a failed attempt. */
  #shrinkMaxBytes = SHRINK_MAX_BYTES
  /** Files that were replaced by a smaller one, and stay open for their readers. */
  readonly #replacedFiles = new Set<LmdbFile>()
  /** The disk's room before the smaller copy of the file was begun; null while no copy is being written. */
  #roomBeforeCopy: DiskRoom | null = null
  /** The error that stops all commits if a crash could bring back a replaced file, which would lack later commits. */
  #failure: OvlError | null = null
  #snapshot: Snapshot
  /** The snapshots that readers have pinned, with the number of these readers. */
  readonly #readers = new Map<Snapshot, number>()
  #pages: PageUse
  #arePagesCounted = true
  #isInTransaction = false
  /** The last requested transaction, and the number of unfinished ones. */
  #lastTransaction: Promise<unknown> = Promise.resolve()
  #unfinished = 0
  #stage: Stage | null = null
  #hasLeftovers: boolean
  #isClosed = false

  constructor(directory: StoreDirectory, space: DiskSpace, existing: boolean, log: Log) {
    this.#directory = directory
    this.#space = space
    this.#log = log
    try {
      this.#file = new LmdbFile(directory.dataFile, existing)
    } catch (thrown) {
      throw space.fullDiskError() ?? thrown
    }
    try {
      rmSync(join(directory.path, "scratch"), { force: true })
      const generation = this.#generations.read()
      this.#hasLeftovers = !this.#generations.isEmpty(1 - generation)
      this.#snapshot = this.#file.pin(generation)
      this.#pages = this.#file.pageUse()
      this.tables = this.#read(() => this.#snapshot)
      this.#guard = new DataFileGuard(directory, this.#file.pageBytes, log)
      this.writeAhead = new DiskWriteAheadFile(directory.writeAheadFile, this.#guard, () => {
        space.checkFullAfterFailure()
        return storeFull(directory.path)
      })
    } catch (thrown) {
      void this.#root.close()
      throw space.fullDiskError() ?? thrown
    }
  }

  get #root(): Root {
    return this.#file.root
  }

  get #generations(): Generations {
    return this.#file.generations
  }

  get isBusy(): boolean {
    return this.#unfinished > 0
  }

  get hasStaleRows(): boolean {
    return this.#hasLeftovers
  }

  get hasReserve(): boolean {
    return this.#space.hasReserve
  }

  fullDiskError(): OvlError | null {
    return this.#space.fullDiskError()
  }

  measureRoom(): DiskRoom {
    if (this.#roomBeforeCopy) return this.#roomBeforeCopy
    const pages = this.#pageUse()
    // No page that was freed after the oldest reader began is used again before that reader ends.
    const hasOldReader = this.#readers.keys().some((snapshot) => snapshot !== this.#snapshot)
    return this.#space.measure(hasOldReader ? { ...pages, unusedBytes: 0 } : pages)
  }

  /** Returns the use of the file's pages. During a transaction, it returns the last count. */
  #pageUse(): PageUse {
    if (this.#arePagesCounted || this.#isInTransaction || this.#isClosed) return this.#pages
    this.#pages = this.#file.pageUse()
    this.#arePagesCounted = true
    return this.#pages
  }

  replacedError(check?: FileCheck): OvlError | null {
    return this.#isClosed ? null : this.#guard.error(check)
  }

  commit<T>(work: (tables: CommitTables, pause: () => Promise<void>) => T | Promise<T>, install?: Stage): Promise<T> {
    return this.#enqueue(async () => {
      assert(!install || install === this.#stage, "only the open stage can be installed")
      const generation = install ? this.#other : this.#snapshot.generation
      let isSwept = false
      const result = await this.#transact(() => {
        const done = work(this.#generations.tables[generation]!, () => this.#pause())
        const end = (ended: T): T => {
          if (install) this.#generations.use(generation)
          else isSwept = this.#sweep(GENERATION_DROP_ROWS)
          return ended
        }
        return done instanceof Promise ? done.then(end) : end(done)
      })
      if (install) this.#stage = null
      this.#committed(generation, install ? false : isSwept)
      if (install) this.#hasLeftovers = true
      return result
    })
  }

  commitNow<T>(work: (tables: CommitTables) => T): T {
    assert(!this.isBusy, "another commit is under way")
    const { generation } = this.#snapshot
    let isSwept = false
    let result: T
    if (this.#failure) throw this.#failure
    this.#guard.beforeTransaction()
    try {
      result = this.#root.transactionSync(() => {
        const done = work(this.#generations.tables[generation]!)
        isSwept = this.#sweep(GENERATION_DROP_INLINE_ROWS)
        return done
      })
    } catch (thrown) {
      throw this.#explain(thrown)
    } finally {
      this.#guard.afterTransaction()
    }
    this.#committed(generation, isSwept)
    return result
  }

  endOfTurn(): Promise<void> {
    return new Promise((resolve) => setImmediate(resolve))
  }

  pin(): PinnedTables {
    const snapshot = this.#snapshot
    snapshot.pinned.use()
    this.#readers.set(snapshot, (this.#readers.get(snapshot) ?? 0) + 1)
    return { tables: this.#read(() => snapshot), release: () => this.#release(snapshot) }
  }

  #release(snapshot: Snapshot): void {
    snapshot.pinned.done()
    const left = (this.#readers.get(snapshot) ?? 0) - 1
    if (left > 0) this.#readers.set(snapshot, left)
    else this.#readers.delete(snapshot)
    if (this.#replacedFiles.size > 0) void this.#closeReplacedFiles()
  }

  scratch(): Scratch {
    const { path } = this.#directory
    if (!dataDisk.responds(path))
      throw new OvlError("disk_not_responding", `cannot restore: a write to ${path} stalls`, {
        hint: "see `ovl status`",
      })
    return new ScratchFile(join(path, "scratch"), (thrown) => this.#explain(thrown))
  }

  async stage(): Promise<Stage> {
    while (this.#hasLeftovers) await this.commit(() => {})
    assert(!this.#stage, "another stage is open")
    const stage: Stage = { load: (work) => this.#load(stage, work), discard: () => this.#discardStage(stage) }
    this.#stage = stage
    return stage
  }

  #load(stage: Stage, work: (tables: Tables) => void): Promise<void> {
    return this.#enqueue(async () => {
      assert(stage === this.#stage, "the stage was installed or discarded")
      await this.#transact(() => work(this.#generations.tables[this.#other]!))
      this.#committed(this.#snapshot.generation, false)
    })
  }

  #discardStage(stage: Stage): void {
    if (stage !== this.#stage) return
    this.#stage = null
    this.#hasLeftovers = true
  }

  /** The number (0 or 1) of the set of state tables that is not in use. */
  get #other(): number {
    return 1 - this.#snapshot.generation
  }

  /**
   * Deletes some rows of the set of tables that is not in use, within a write transaction. Returns true when no such
   * rows are left.
   */
  #sweep(rows: number): boolean {
    return this.#hasLeftovers && this.#generations.sweep(this.#other, rows)
  }

  /**
   * Runs transactions one after the other. Otherwise lmdb-js would merge waiting ones, which then succeed or fail
   * together.
   */
  #enqueue<T>(act: () => Promise<T>): Promise<T> {
    if (this.#isClosed) return Promise.reject(storeClosed())
    const ended = (this.#unfinished++ === 0 ? act() : this.#lastTransaction.then(act)).finally(() => this.#unfinished--)
    this.#lastTransaction = ended.catch(() => {})
    return ended
  }

  async #transact<T>(work: () => T | Promise<T>): Promise<T> {
    if (this.#failure) throw this.#failure
    this.#guard.beforeTransaction()
    this.#isInTransaction = true
    writeBegan(this.#directory.dataFile)
    try {
      // A child transaction is used, because a plain one would keep what was written before an error was thrown in it.
      return await withoutStackTrace(() => this.#root.childTransaction(work as () => T))
    } catch (thrown) {
      throw this.#explain(thrown)
    } finally {
      this.#isInTransaction = false
      writeEnded(this.#directory.dataFile)
      this.#guard.afterTransaction()
    }
  }

  #committed(generation: number, isSwept: boolean): void {
    const before = this.#snapshot.pinned
    this.#snapshot = this.#file.pin(generation)
    this.#arePagesCounted = false
    before.done()
    if (isSwept) this.#hasLeftovers = false
    this.#space.afterCommit()
    this.#shrinkTimer.setUnlessPending(SHRINK_DELAY_MS)
  }

  shrink(): Promise<void> {
    return this.#enqueue(() => this.#shrink(Number.POSITIVE_INFINITY, Number.POSITIVE_INFINITY)).catch(() => {})
  }

  #shrinkIfQuick(): void {
    void this.#enqueue(() => this.#shrink(this.#shrinkMaxBytes, SHRINK_MAX_MS)).catch(() => {})
  }

  async #shrink(maxBytes: number, maxMs: number): Promise<void> {
    const use = tryOr(null, () => this.#space.use(this.#pageUse()))
    if (!use || !isWorthShrinking(use) || this.#stage || this.#guard.error()) return
    const usedBytes = use.fileBytes - use.reusableBytes
    const lacking = use.diskBytes === 0 ? 0 : spaceForCopy(use) - use.freeBytes
    if (usedBytes > maxBytes || lacking > use.tailBytes) return
    if (!dataDisk.responds(this.#directory.path)) return this.#shrinkTimer.setUnlessPending(SHRINK_DELAY_MS)
    const deadline = systemClock.monotonic() + maxMs
    const check = (): void => {
      const error = this.#guard.error()
      if (error || this.#isClosed) throw error ?? storeClosed()
      if (systemClock.monotonic() > deadline) throw new Error("the copy takes too long; the next start makes it")
    }
    const source = { file: this.#file, pinned: this.#snapshot.pinned }
    this.#roomBeforeCopy = this.measureRoom()
    try {
      if (lacking > 0) this.#space.releaseTail()
      await replaceByCopy(this.#directory.path, source, check, (copy) => this.#use(copy))
      this.#log.info("store file shrunk", { fromBytes: use.fileBytes, toBytes: this.#pageUse().fileBytes })
    } catch (thrown) {
      this.#shrinkMaxBytes = usedBytes / 2
      if (lacking > 0 && this.#file === source.file) this.#space.restoreTail(use)
      if (!this.#isClosed) this.#log.warn("cannot shrink the store file", { why: messageOf(thrown) })
    }
    if (this.#file !== source.file) await this.#syncDirectory()
    await this.#closeReplacedFiles()
    this.#roomBeforeCopy = null
    this.measureRoom()
  }

  /** Switches to the smaller copy of the data file, which has just been renamed to replace the original. */
  #use(copy: LmdbFile): void {
    const { pinned, generation } = this.#snapshot
    this.#snapshot = copy.pin(generation)
    this.#replacedFiles.add(this.#file)
    this.#file = copy
    this.#arePagesCounted = false
    pinned.done()
    this.#guard.reopen()
  }

  async #syncDirectory(): Promise<void> {
    try {
      await using directory = await open(this.#directory.path)
      await directory.sync()
    } catch (thrown) {
      this.#failure = storeFailed(thrown)
    }
  }

  /** Closes the replaced files that no reader uses, so that the file system frees their space. */
  async #closeReplacedFiles(): Promise<void> {
    for (const file of this.#replacedFiles) {
      const isRead = this.#readers.keys().some(({ databases }) => file.generations.databases.includes(databases))
      if ((!isRead || this.#isClosed) && this.#replacedFiles.delete(file)) await file.root.close()
    }
  }

  /**
   * Gives the event loop a turn within a write transaction. lmdb-js would send all reads to that transaction, so it is
   * hidden during the pause, and reads see the last commit.
   */
  async #pause(): Promise<void> {
    const { env } = this.#root
    const { writeTxn } = env
    env.writeTxn = null
    await this.endOfTurn()
    env.writeTxn = writeTxn
    writeBegan(this.#directory.dataFile)
  }

  #explain(thrown: unknown): OvlError {
    if (thrown instanceof OvlError) return thrown
    return this.#space.checkFullAfterFailure() ? storeFull(this.#directory.path) : storeFailed(thrown)
  }

  async close(): Promise<void> {
    this.#isClosed = true
    this.#shrinkTimer.close()
    await this.#lastTransaction
    await this.#closeReplacedFiles()
    this.#snapshot.pinned.done()
    await this.#root.close()
    this.writeAhead.close()
    this.#guard.close()
    this.#directory.release()
  }

  #read(snapshot: () => Snapshot): DurableTables {
    const table = (name: keyof DurableTables): LmdbReadTable => new LmdbReadTable(name, snapshot)
    return { ...eachTable(table), raft: table("raft"), log: table("log") }
  }
}
