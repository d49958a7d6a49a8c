/**
 * Writes files on a thread of its own, in the order of the calls, so that a disk that hangs does not stop the event
 * loop. Bun's pool keeps no order, cannot be waited for, and has as few as two threads.
 *
 * A caller of `write` waits for it, but only for a moment. A write that takes longer is late: it goes on while the
 * caller continues. Whatever tells others that a change is made must await `commit`.
 */
import * as fs from "node:fs"
import { isDiskFull, OvlError } from "../../base/errors.ts"
import { writeBegan, writeEnded } from "./stalled-writes.ts"
import { withTimeout } from "../runtime/system-clock.ts"

/** How long a write may block the event loop of a running daemon. It is less than the timeout of an election. */
const WAIT_MS = 200
/** From this length of the queue on, a write of a file replaces the waiting late writes of that file. */
const QUEUE_LONG_WRITES = 256
const RETRY_MS = 2_000
/** The longest wait for late writes. A command gives up after 20 s of silence. */
const SAVE_TIMEOUT_MS = 15_000
const OUTCOME_MAX_BYTES = 32_768
/** `O_TMPFILE | O_WRONLY` of open(2). `__O_TMPFILE` has this value on x86-64 and arm64. */
export const UNNAMED_FILE = 0o20000000 | fs.constants.O_DIRECTORY | fs.constants.O_WRONLY

/** A synchronous function of `node:fs` with its arguments. `flush` is fsync(2) of a path. */
export type Step = [name: keyof typeof fs | "flush", ...args: unknown[]]

export interface DiskWrite {
  path: string
  steps: Step[]
  /** The step that cleans up after a failure. */
  undo?: Step
  /** The file's whole new content, or null for its removal. Only such a write is awaited by `commit`, and retried. */
  content?: string | Uint8Array | null
  /** If true, a late failure does not make `commit` reject, because the caller would have ignored the error. */
  isOptional?: boolean
}

interface Queued extends DiskWrite {
  isLate?: boolean
  done(error: Error | null): void
}

interface FailedWrite {
  write: DiskWrite
  error: Error
}

const NO_WRITE: DiskWrite = { path: "", steps: [] }

export class DiskThread {
  #isLimited = false
  #queue: Queued[] = []
  /** The late writes that have failed, by path, until the file is written. */
  readonly #failed = new Map<string, FailedWrite>()
  /** The writes in the background that `commit` waits for, each with its path. */
  readonly #due = new Map<Promise<unknown>, string>()
  #retry: Timer | undefined
  /** The thread stores its outcome as JSON after the first 4 bytes, and then its length in them. */
  readonly #shared = new SharedArrayBuffer(OUTCOME_MAX_BYTES)
  readonly #length = new Int32Array(this.#shared, 0, 1)
  #worker: Bun.Worker | undefined

  /** Whether a write is late, and has not ended. */
  get isLate(): boolean {
    return this.#queue.some(({ isLate }) => isLate)
  }

  /** The first late write that has failed and is not optional. No other file is replaced until it succeeds. */
  get failure(): FailedWrite | undefined {
    return this.#failed.values().find(({ write }) => !write.isOptional)
  }

  /** Limits the wait of `write`. It starts the thread now, because a later start may find no free descriptor. */
  start(): void {
    this.#isLimited = true
    this.#worker ??= this.#startWorker()
  }

  /** Blocks until all writes have ended, as each later `write` does. Failed late writes get a last attempt. */
  close(): void {
    this.#isLimited = false
    this.write(NO_WRITE)
    this.#repeatFailed()
    this.write(NO_WRITE)
  }

  /**
   * Writes, and throws the system's error. Between `start` and `close` the write may be late; its error then goes to
   * `onLateFailure`.
   */
  write(write: DiskWrite, onLateFailure = (error: Error) => this.#noteFailure(write, error)): void {
    if (this.#queue.length + this.#failed.size === 0 && !this.#isLimited) return writeNow(write)
    if (write.steps.length === 0 && this.#isLimited) return
    const limitMs = this.isLate ? 0 : WAIT_MS
    const deadline = this.#isLimited ? performance.now() + limitMs : Number.POSITIVE_INFINITY
    let outcome: Error | null | undefined
    const queued: Queued = {
      ...write,
      done(error) {
        outcome = error
        if (error && queued.isLate) onLateFailure(error)
      },
    }
    if (this.#queue.length >= QUEUE_LONG_WRITES && write.content !== undefined)
      this.#queue = this.#queue.filter((each, at) => at === 0 || !each.isLate || each.path !== write.path)
    this.#add(queued)
    while (outcome === undefined && this.#awaitOutcome(deadline)) this.#collect()
    if (outcome) throw outcome
    queued.isLate = outcome === undefined
  }

  /** Writes without blocking. Rejects with the system's error. */
  writeInBackground(write: DiskWrite): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#add({ ...write, done: (error) => (error ? reject(error) : resolve()) })
    })
  }

  /** Returns what an unfinished write will put into the file: null for a removal, undefined without such a write. */
  pendingContent(path: string): DiskWrite["content"] {
    return (this.#queue.findLast((each) => each.path === path) ?? this.#failed.get(path)?.write)?.content
  }

  /** Makes `commit` wait for a write in the background, which may not have begun yet. `write` must not reject. */
  addToCommit(path: string, write: Promise<unknown>): void {
    this.#due.set(write, path)
    void write.then(() => this.#due.delete(write))
  }

  /** Resolves when the writes so far have ended, also by a failure. */
  async ended(): Promise<void> {
    await Promise.all([...this.#due.keys(), this.writeInBackground(NO_WRITE)])
  }

  /** The path of a file for which `commit` would wait. */
  get unsavedPath(): string | undefined {
    const late = this.#queue.find(({ isLate, content }) => isLate && content !== undefined)
    return late?.path ?? this.#due.values().next().value
  }

  /**
   * Resolves when the late writes so far, and those of `addToCommit`, have ended. Rejects if a write does not end, or if
   * a late write has failed.
   */
  async commit(): Promise<void> {
    const path = this.unsavedPath
    if (path) await withTimeout(this.ended(), SAVE_TIMEOUT_MS, () => notSaved(path))
    if (this.failure) throw saveFailed(this.failure)
  }

  /**
   * Whether a test write to the directory ends in time, also by a failure. Ask before a rare write that cannot leave
   * the event loop, and put that write off if not.
   */
  responds(directory: string): boolean {
    if (!this.#isLimited) return true
    try {
      if (!this.isLate) this.write(testWrite(directory))
    } catch {
      // A disk that refuses a write has responded.
    }
    return !this.isLate
  }

  #noteFailure(write: DiskWrite, error: Error): void {
    if (write.content === undefined) return
    const isOptional = write.isOptional && (this.#failed.get(write.path)?.write ?? write).isOptional
    this.#failed.set(write.path, { write: { ...write, isOptional }, error })
    if (this.#isLimited) this.#retry ??= setTimeout(() => this.#repeatFailed(), RETRY_MS).unref()
  }

  #repeatFailed(): void {
    clearTimeout(this.#retry)
    this.#retry = undefined
    for (const { write, error } of this.#failed.values()) {
      // The retry must not overwrite a newer content.
      if (this.#queue.some(({ path }) => path === write.path)) this.#noteFailure(write, error)
      else this.#add({ ...write, done: (again) => again && this.#noteFailure(write, again) })
    }
  }

  #add(queued: Queued): void {
    if (this.#queue.push(queued) === 1) this.#sendNext()
  }

  #sendNext(): void {
    this.#worker ??= this.#startWorker()
    const [next] = this.#queue
    if (!next) return this.#worker.unref()
    const { failure } = this
    // The refusal keeps the order of the files. A removal passes, because it may free the disk or take access away.
    if (failure && next.content && next.path !== failure.write.path) return this.#end(failure.error)
    writeBegan(next.path)
    this.#worker.ref()
    this.#worker.postMessage({ steps: next.steps, undo: next.undo, shared: this.#shared })
  }

  /** Blocks until the thread has finished a write. Returns false if the deadline comes first. */
  #awaitOutcome(deadline: number): boolean {
    return Atomics.wait(this.#length, 0, 0, Math.max(0, deadline - performance.now())) !== "timed-out"
  }

  /** Ends the first write of the queue, if the thread has finished it. */
  #collect(): void {
    const length = Atomics.exchange(this.#length, 0, 0)
    if (length > 0) this.#end(errorOf(Buffer.from(this.#shared, 4, length).toString()))
  }

  #end(error: Error | null): void {
    const ended = this.#queue[0]!
    writeEnded(ended.path)
    if (!error && ended.content !== undefined) this.#failed.delete(ended.path)
    // The failure is recorded before the next write is sent.
    ended.done(error)
    this.#queue.shift()
    this.#sendNext()
  }

  #startWorker(): Bun.Worker {
    const source = `const fs = require("node:fs"); onmessage = ({ data }) => {
      const length = new Int32Array(data.shared)
      Atomics.store(length, 0, Buffer.from(data.shared).write((${runSteps})(fs, data), 4))
      Atomics.notify(length, 0)
      postMessage(null)
    }`
    const worker = new Worker(URL.createObjectURL(new Blob([source])), { smol: true }) as Bun.Worker
    worker.onmessage = () => this.#collect()
    worker.unref()
    return worker
  }
}

/** Writes all files that the daemon keeps through a boot, apart from the store and the logs. */
export const dataDisk = new DiskThread()

/** Writes on the calling thread. Throws the system's error. */
export function writeNow(write: DiskWrite): void {
  const error = errorOf(runSteps(fs, write))
  if (error) throw error
}

/** Writes to a file without a name, which changes no entry of the directory and ends with its descriptor. */
export function testWrite(directory: string): DiskWrite {
  return { path: directory, steps: [["writeFileSync", directory, "\n", { flag: UNNAMED_FILE, mode: 0o600 }]] }
}

/** Returns the error, or null, as JSON. The thread runs the text of this function, so it must use no outer name. */
function runSteps(files: typeof fs, { steps, undo }: Pick<DiskWrite, "steps" | "undo">): string {
  const run = ([name, ...args]: Step): void => {
    if (name !== "flush") return Reflect.apply(files[name] as () => void, files, args)
    const fd = files.openSync(args[0] as string, "r")
    try {
      files.fsyncSync(fd)
    } finally {
      files.closeSync(fd)
    }
  }
  try {
    steps.forEach(run)
    return "null"
  } catch (error) {
    try {
      if (undo) run(undo)
    } catch {
      // The first error is the one to report.
    }
    return JSON.stringify(error, ["message", "code", "errno", "syscall"])
  }
}

function errorOf(json: string): Error | null {
  const fields: object | null = JSON.parse(json)
  return fields && Object.assign(new Error(), fields)
}

function notSaved(path: string): OvlError {
  return new OvlError(
    "disk_not_responding",
    `the change is made, but not saved yet: a write to ${path} does not complete`,
    {
      hint: "see `ovl status`; the change is saved when the disk responds again",
    },
  )
}

function saveFailed({ write, error }: FailedWrite): OvlError {
  const message = `the change is made, but not saved yet: cannot write ${write.path}: ${error.message}`
  return new OvlError(isDiskFull(error) ? "disk_full" : "data_unusable", message, {
    hint: "remove the cause; the daemon then saves the change",
  })
}
