/**
 * Tables on disk, in LMDB. Each commit is one LMDB transaction that runs outside the event loop and is durable when it
 * is acknowledged (`overlappingSync` off). Reads use one pinned read transaction, which is replaced after each commit,
 * so they only see durable data of a single commit.
 */
import { open } from "lmdb"
import { assert } from "../../base/assert.ts"
import { OvlError } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import { rmSync } from "node:fs"
import { join } from "node:path"
import { type Backend, type FileCheck, type PinnedTables, type Scratch, type Stage, storeFailed } from "./backend.ts"
import { storeClosed } from "../errors.ts"
import { explainFileError, lockStoreDirectory, storeFull, type StoreDirectory } from "./store-directory.ts"
import { Generations, type RootDatabase } from "./generations.ts"
import { checkLmdbFile } from "./lmdb-file-check.ts"
import { BINARY, LmdbReadTable, type Pinned, type Snapshot } from "./lmdb-tables.ts"
import { ScratchFile } from "./scratch-file.ts"
import { DataFileGuard } from "./data-file-guard.ts"
import { DiskSpace } from "./disk-space.ts"
import { type CommitTables, type DurableTables, eachTable, type Tables } from "./tables.ts"
import { DiskWriteAheadFile } from "./write-ahead-file.ts"

/** Stale rows deleted by each asynchronous commit, and by each synchronous one. */
export const GENERATION_DROP_ROWS = 1_024
const GENERATION_DROP_INLINE_ROWS = 128

/** The API of lmdb-js as it is used here; its own types lack some of it. */
interface Root extends RootDatabase {
  env: { writeTxn: unknown }
  childTransaction<T>(work: () => T): Promise<Awaited<T>>
  useReadTransaction(): Pinned
  resetReadTxn(): void
  getStats(): { pageSize: number }
  close(): Promise<void>
}

/**
 * Opens or creates `<dataDir>/store`. Throws like `lockStoreDirectory`, `data_foreign` (conflict) for a file of another
 * program, and `data_corrupt` for a damaged one. Neither is changed.
 */
export function openLmdbBackend(dataDir: string, log: Log): Backend {
  const directory = lockStoreDirectory(dataDir)
  try {
    const existing = checkLmdbFile(directory.dataFile)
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
  readonly #root: Root
  readonly #guard: DataFileGuard
  readonly #generations: Generations
  #snapshot: Snapshot
  /** The last requested transaction, and the number of unfinished ones. */
  #lastTransaction: Promise<unknown> = Promise.resolve()
  #unfinished = 0
  #stage: Stage | null = null
  #hasLeftovers: boolean
  #isClosed = false

  constructor(directory: StoreDirectory, space: DiskSpace, existing: boolean, log: Log) {
    this.#directory = directory
    this.#space = space
    this.#root = open({
      path: directory.path,
      noSubdir: false,
      overlappingSync: false,
      maxDbs: 64,
      // With it lmdb-js creates a promise that nobody can catch when the commit fails.
      eventTurnBatching: false,
      ...BINARY,
    }) as unknown as Root
    try {
      rmSync(join(directory.path, "scratch"), { force: true })
      this.#generations = new Generations(this.#root, directory, existing)
      const generation = this.#generations.read()
      this.#hasLeftovers = !this.#generations.isEmpty(1 - generation)
      const { pageSize } = this.#root.getStats()
      this.#snapshot = { pinned: this.#pin(), generation }
      this.tables = this.#read(() => this.#snapshot)
      this.#guard = new DataFileGuard(directory, pageSize, log)
      this.writeAhead = new DiskWriteAheadFile(directory.writeAheadFile, this.#guard, () => {
        space.checkFullAfterFailure()
        return storeFull(directory.path)
      })
    } catch (thrown) {
      void this.#root.close()
      throw space.fullDiskError() ?? thrown
    }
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
    return { tables: this.#read(() => snapshot), release: () => snapshot.pinned.done() }
  }

  scratch(): Scratch {
    return new ScratchFile(join(this.#directory.path, "scratch"), (thrown) => this.#explain(thrown))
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

  /** The generation that is not in use. */
  get #other(): number {
    return 1 - this.#snapshot.generation
  }

  /** Deletes some stale rows, within a write transaction. Returns true when none are left. */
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
    this.#guard.beforeTransaction()
    try {
      // A plain transaction would keep what was written before an error was thrown in it.
      return await this.#root.childTransaction(work as () => T)
    } catch (thrown) {
      throw this.#explain(thrown)
    } finally {
      this.#guard.afterTransaction()
    }
  }

  #committed(generation: number, isSwept: boolean): void {
    const before = this.#snapshot.pinned
    this.#snapshot = { pinned: this.#pin(), generation }
    before.done()
    if (isSwept) this.#hasLeftovers = false
    this.#space.afterCommit()
  }

  /**
   * Within a write transaction lmdb-js sends all reads to it. Hiding it lets reads during the pause see the last
   * commit.
   */
  async #pause(): Promise<void> {
    const { env } = this.#root
    const { writeTxn } = env
    env.writeTxn = null
    await this.endOfTurn()
    env.writeTxn = writeTxn
  }

  #explain(thrown: unknown): OvlError {
    silenceCommitError(thrown)
    if (thrown instanceof OvlError) return thrown
    return this.#space.checkFullAfterFailure() ? storeFull(this.#directory.path) : storeFailed(thrown)
  }

  async close(): Promise<void> {
    this.#isClosed = true
    await this.#lastTransaction
    this.#snapshot.pinned.done()
    await this.#root.close()
    this.writeAhead.close()
    this.#guard.close()
    this.#directory.release()
  }

  #read(snapshot: () => Snapshot): DurableTables {
    const table = (name: keyof DurableTables): LmdbReadTable =>
      new LmdbReadTable(this.#generations.databasesOf(name), snapshot)
    return { ...eachTable(table), raft: table("raft"), log: table("log") }
  }

  /**
   * Pins a read transaction of the latest commit. The shared one of lmdb-js cannot be used, because lmdb-js renews it
   * at any time.
   */
  #pin(): Pinned {
    this.#root.resetReadTxn()
    const pinned = this.#root.useReadTransaction()
    this.#root.resetReadTxn()
    return pinned
  }
}

/**
 * lmdb-js attaches the cause of a failed commit as a rejected promise, which would otherwise be reported as unhandled.
 */
function silenceCommitError(thrown: unknown): void {
  if (thrown instanceof Error && "commitError" in thrown) Promise.resolve(thrown.commitError).catch(() => {})
}
