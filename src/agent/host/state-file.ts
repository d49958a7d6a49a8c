/** The JSON files in which the daemon keeps its state: loaded and validated once, and replaced atomically. */
import { readdirSync, readFileSync, rmSync, statSync } from "node:fs"
import { uptime } from "node:os"
import { join } from "node:path"
import type * as z from "zod"
import type { Clock } from "../../base/clock.ts"
import { messageOf, tryOr } from "../../base/errors.ts"
import { Job, type JobResult } from "../../base/job.ts"
import { type Log, silentLog } from "../../base/log.ts"
import { dataDisk, type DiskWrite, writeNow } from "../../linux/files/disk-thread.ts"
import { isShortage } from "../../linux/errno.ts"
import { systemClock } from "../../linux/runtime/system-clock.ts"
import { removal, replacement } from "../../linux/files/atomic-files.ts"
import { DamagedFiles, statsOf } from "./damaged-files.ts"
import { isUnfinished, originalName, STATE_FILES, type StateFileKind, WORKLOAD_RECORD } from "./data-files.ts"

const RETRY_MS = 5_000

/** The state files of one data directory. */
export class StateFiles {
  readonly damaged: DamagedFiles
  /** The files that lack a change. Only `StateFile` changes this set. */
  readonly marked = new Set<StateFile<unknown>>()

  constructor(
    readonly dataDir: string,
    readonly clock: Clock,
    readonly log: Log,
    readonly isDaemon = true,
  ) {
    this.damaged = new DamagedFiles(log, isDaemon)
  }

  /** Opens the state files for a program other than the daemon, which leaves damaged files where they are. */
  static readOnly(dataDir: string): StateFiles {
    return new StateFiles(dataDir, systemClock, silentLog, false)
  }

  /**
   * Call before the daemon's first write. Finds the damaged copies of all state files, even of files that the daemon
   * will not load. Removes the unfinished writes of a killed daemon, which may hold records that must be erased later.
   */
  start(): void {
    for (const kind of Object.values<StateFileKind>(STATE_FILES)) {
      for (const path of kind.isFolder ? this.list(kind).map((name) => this.pathOf(kind, name)) : [this.pathOf(kind)])
        this.damaged.findCopies(path, kind)
      this.#removeUnfinished(kind)
    }
  }

  #removeUnfinished(kind: StateFileKind): void {
    const folder = kind.isFolder ? this.pathOf(kind) : this.dataDir
    for (const name of tryOr([], () => readdirSync(folder)).filter(isUnfinished))
      if (kind.isFolder || originalName(name) === kind.path) this.#tryRemove(join(folder, name))
  }

  #tryRemove(path: string): void {
    try {
      rmSync(path, { recursive: true })
    } catch (error) {
      this.log.warn("cannot remove an unfinished file", { path, why: messageOf(error) })
    }
  }

  /** Commits the files that must be written before the cluster state. Rejects with the system's error. */
  async commitBeforeClusterState(): Promise<void> {
    const files = [...this.marked].filter(({ kind }) => kind.precedesClusterState)
    await Promise.all(files.map((file) => file.commit()))
  }

  /** Writes the last changes of all files. */
  close(): void {
    for (const file of this.marked) file.close()
  }

  /** See `DiskThread.commit`. */
  commit(): Promise<void> {
    return dataDisk.commit()
  }

  /** Returns the path of a state file. If `kind` is a folder, `name` is the file in that folder. */
  pathOf(kind: StateFileKind, name = ""): string {
    return join(this.dataDir, kind.path, name)
  }

  open<T>(kind: StateFileKind, schema: z.ZodType<T>, options: StateFileOptions<T> = {}): StateFile<T> {
    return new StateFile(this, kind, schema, options)
  }

  /** The names of a folder's files, including those of which only a damaged copy is left. */
  list(kind: StateFileKind): string[] {
    let folder = this.dataDir
    let entries = [] as string[]
    for (const part of kind.path.split("/")) {
      folder = join(folder, part)
      this.damaged.findCopies(folder, kind)
      entries = this.read(folder, kind, () => readdirSync(folder)) ?? []
    }
    return [...new Set(entries.filter((name) => !isUnfinished(name)).map(originalName))]
  }

  /**
   * Returns the result of `read`. Returns null if nothing is at `path`, or if `read` throws; the file is then recorded
   * as damaged.
   */
  read<T>(path: string, kind: StateFileKind, read: () => T): T | null {
    if (!statsOf(path)) return null
    try {
      return read()
    } catch (error) {
      // A lack of descriptors or memory does not mean that the file is damaged.
      if (isShortage(error)) throw error
      this.damaged.add(path, kind, reasonOf(error))
      return null
    }
  }
}

export interface StateFileOptions<T> {
  /** The file's path. The default is the path of the file's kind. */
  path?: string
  /** Returns the file's present content. Null removes the file. */
  content?: () => T | null
}

export class StateFile<T> {
  readonly path: string
  /** Set by `load` if a power cut has left the file incomplete, which is normal without fsync(2). It is removed. */
  isTorn = false
  readonly #writing: Job
  /** The number of calls of `changed`, and how many of those changes are saved in the file. */
  #changes = 0
  #savedChanges = 0
  /** The error of the last write that did not throw it, until the file is written. */
  #failure: unknown = null

  constructor(
    private readonly files: StateFiles,
    readonly kind: StateFileKind,
    private readonly schema: z.ZodType<T>,
    private readonly options: StateFileOptions<T>,
  ) {
    this.path = options.path ?? files.pathOf(kind)
    const retry = { clock: files.clock, ms: RETRY_MS }
    this.#writing = new Job(() => this.#writeInBackground(), { retry, isDeferred: true })
  }

  /**
   * Whether a damaged copy of the file exists, also after restarts and later writes. Read it after `load`. If true, the
   * caller's state may lack entries, and the caller must behave as `safeSide` of its row in `STATE_FILES` says.
   */
  get isDamaged(): boolean {
    return this.files.damaged.has(this.path)
  }

  get isChanged(): boolean {
    return this.#changes > this.#savedChanges
  }

  get isClosed(): boolean {
    return this.#writing.isClosed
  }

  /**
   * Loads and validates the file. Returns null if it is missing, or damaged beyond single entries; `isDamaged` tells
   * these cases apart.
   */
  load(): T | null {
    const { files, kind, path, schema } = this
    files.damaged.findCopies(path, kind)
    const pending = dataDisk.pendingContent(path)
    if (pending !== undefined) return pending === null ? null : schema.parse(JSON.parse(String(pending)))
    let intact: T | undefined
    const value = files.read(path, kind, () => {
      const text = readRegularFile(path)
      this.isTorn = kind.isVolatile === true && isFromEarlierBoot(path) && tryOr(null, () => JSON.parse(text)) === null
      if (this.isTorn) return null
      const json: unknown = JSON.parse(text)
      const { data, error } = schema.safeParse(json)
      if (!error) return data
      if (kind.hasEntries) intact = schema.safeParse(withoutBadEntries(json, error.issues)).data
      throw error
    })
    if (this.isTorn && files.isDaemon) this.trySave(null)
    if (intact !== undefined && !statsOf(path)) this.trySave(intact)
    return value ?? intact ?? null
  }

  /**
   * Marks the content as changed. Without a delay the write begins when the caller's synchronous code has ended, and
   * `dataDisk.commit` waits for it. Changes within `delayMs` are written together. A failure is logged and retried.
   */
  changed(delayMs = 0): void {
    if (this.isClosed) return
    this.#changes++
    this.files.marked.add(this)
    if (delayMs > 0) this.#writing.request(delayMs)
    else dataDisk.addToCommit(this.path, this.#writing.run())
  }

  /** Makes `dataDisk.commit` wait for the changes that the file lacks, because their write is delayed or has failed. */
  addToCommit(): void {
    if (this.isChanged) this.changed()
  }

  /** Resolves when the file has the changes so far, whatever their delay. Rejects with the system's error. */
  async commit(): Promise<void> {
    const changes = this.#changes
    if (this.isChanged) await this.#writing.run()
    if (this.#savedChanges < changes) throw this.#failure
  }

  /**
   * Writes the file before it returns, for a change that must be refused if the disk refuses it. Throws the system's
   * error. Null removes the file, but not its damaged copies. On a disk that stalls the write ends later, and
   * `dataDisk.commit` waits for it.
   */
  save(value: T | null = this.options.content!()): void {
    this.#write(this.#prepare(value))
  }

  /** Writes the file like `save`, but only logs a failure. It does not retry. */
  trySave(value: T | null = this.options.content!()): void {
    try {
      this.#write({ ...this.#prepare(value), isOptional: true })
    } catch (error) {
      this.#noteFailure(error)
    }
  }

  /** Writes the last changes, and ignores later ones. */
  close(): void {
    if (this.isChanged && !this.isClosed) this.trySave()
    this.#writing.close()
    // An empty write waits for the one that is under way, so that the caller may remove the file.
    dataDisk.write({ path: this.path, steps: [] })
  }

  /** Call when what the file describes has ended: removes it with its damaged copies. Throws the system's error. */
  remove(): void {
    this.files.damaged.remove(this.path)
    this.save(null)
  }

  /** Moves a damaged file aside, and returns the write of its new content. */
  #prepare(value: T | null): DiskWrite {
    const { path, kind } = this
    this.files.damaged.moveAside(path)
    const options = { durable: !kind.isVolatile, makesFolder: kind.isFolder }
    if (value === null) return removal(path, options)
    return replacement(path, JSON.stringify(value) + (kind.endsWithNewline ? "\n" : ""), 0o600, options)
  }

  #write(write: DiskWrite): void {
    // A workload's record is below /run, where other processes read it, and must not wait for the data disk.
    if (this.kind === WORKLOAD_RECORD) writeNow(write)
    else dataDisk.write(write)
    this.#noteSaved(this.#changes)
  }

  async #writeInBackground(): Promise<JobResult> {
    if (!this.isChanged || this.isClosed) return "done"
    const changes = this.#changes
    try {
      await dataDisk.writeInBackground(this.#prepare(this.options.content!()))
      this.#noteSaved(changes)
      return "done"
    } catch (error) {
      this.#noteFailure(error)
      return "again"
    }
  }

  #noteSaved(changes: number): void {
    this.#savedChanges = Math.max(this.#savedChanges, changes)
    this.#failure = null
    if (!this.isChanged) this.files.marked.delete(this)
  }

  #noteFailure(error: unknown): void {
    if (!this.#failure) this.files.log.warn("cannot save a state file", { path: this.path, why: messageOf(error) })
    this.#failure = error
  }
}

function isFromEarlierBoot(path: string): boolean {
  return statSync(path).mtimeMs < systemClock.now() - uptime() * 1_000
}

/** Reads a file's text, and throws unless it is a regular file: reading a FIFO or a device might never end. */
export function readRegularFile(path: string): string {
  if (!statSync(path).isFile()) throw new Error("it is not a regular file")
  return readFileSync(path, "utf8")
}

/**
 * Describes why a file is damaged. The messages of JSON.parse and zod are not used, because they may quote the content,
 * which may be a private key.
 */
function reasonOf(error: unknown): string {
  if (error instanceof SyntaxError) return "it is not JSON"
  return error instanceof Object && "issues" in error ? "it has other content than expected" : messageOf(error)
}

/** Removes the list entries that failed validation. A list is either the whole document or one of its fields. */
function withoutBadEntries(json: unknown, issues: readonly { path: PropertyKey[] }[]): unknown {
  const bad = new Set(issues.map(({ path }) => path.slice(0, Array.isArray(json) ? 1 : 2).join(".")))
  const intact = (list: unknown, prefix: string) =>
    Array.isArray(list) ? list.filter((_, index) => !bad.has(prefix + index)) : list
  if (Array.isArray(json) || !(json instanceof Object)) return intact(json, "")
  return Object.fromEntries(Object.entries(json).map(([field, list]) => [field, intact(list, `${field}.`)]))
}
