/**
 * Simulated hosts in one process and one simulated time. A host runs one task after another, like an event loop. The
 * processor time that a task really takes passes on that host only, so an overloaded server answers late.
 */
import { dlopen } from "bun:ffi"
import { drainMicrotasks } from "bun:jsc"
import { EventQueue } from "../sim/event-queue.ts"

const CLOCK_THREAD_CPUTIME_ID = 3
/** Events between two turns of the real event loop. */
const EVENTS_PER_TURN = 20_000

const libc = dlopen("libc.so.6", { clock_gettime: { args: ["i32", "ptr"], returns: "i32" } }).symbols
const timespec = new Uint32Array(4)

/** `process.threadCpuUsage` advances only with the scheduler's tick. */
function threadCpuMs(): number {
  libc.clock_gettime(CLOCK_THREAD_CPUTIME_ID, timespec)
  return timespec[0]! * 1e3 + timespec[2]! / 1e6
}

const events = new EventQueue()
/** Real operations in progress. Simulated time stands still until they have ended. */
const realOperations = new Set<Promise<unknown>>()

export class Host {
  /** Runs the scenario, and takes no time. */
  static readonly operator = new Host("operator")
  /** The host whose task is running. */
  static current = Host.operator

  readonly name: string
  /** Whether tasks take their processor time. Otherwise they take only what is passed to `spend`. */
  isTimed = false
  /** Whether `setImmediate` adds a task of this host. Not on servers, where LMDB needs the real one. */
  takesImmediates = false
  readonly usage = { busyMs: 0, sentBytes: 0, receivedBytes: 0, writes: 0 }
  /** False: no task runs any more. */
  isOn = true
  #tasks: (() => void)[] = []
  #nextTask = 0
  #freeAt = 0

  constructor(name: string) {
    this.name = name
  }

  /** Simulated milliseconds. */
  get now(): number {
    return Math.max(events.now, this.#freeAt)
  }

  /** Runs the task after those that are waiting. */
  soon(task: () => void): void {
    if (this.isOn && this.#tasks.push(task) === 1) this.#scheduleStep()
  }

  /** Returns the function that cancels the task. */
  after(ms: number, task: () => void): () => void {
    let wanted: (() => void) | null = task
    later(ms, () => wanted && this.soon(() => wanted?.()))
    return () => {
      wanted = null
    }
  }

  /** Keeps the host busy with work that the simulation leaves out. */
  spend(ms: number): void {
    this.#freeAt = this.now + ms
    this.usage.busyMs += ms
  }

  /** Runs `work` at once and charges its processor time. */
  timed<T>(work: () => T): T {
    if (!this.isTimed) return work()
    const start = threadCpuMs()
    const result = work()
    this.spend(threadCpuMs() - start)
    return result
  }

  /** Starts `work` on this host. The caller continues on its own. */
  run<T>(work: () => T | Promise<T>): Promise<T> {
    return Host.current.#resume(new Promise<T>((resolve) => this.soon(() => resolve(Promise.try(work)))))
  }

  /** Waits for real input or output, which takes no simulated time. */
  waitForReal<T>(operation: Promise<T>): Promise<T> {
    const ended: Promise<unknown> = Promise.allSettled([operation]).then(() => realOperations.delete(ended))
    realOperations.add(ended)
    return this.#resume(operation)
  }

  #resume<T>(promise: Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      promise.then(
        (value) => this.soon(() => resolve(value)),
        (error) => this.soon(() => reject(error)),
      )
    })
  }

  #scheduleStep(): void {
    events.schedule(this.now - events.now, () => this.#step())
  }

  #step(): void {
    if (!this.isOn) return
    Host.current = this
    this.timed(() => {
      this.#tasks[this.#nextTask++]!()
      drainMicrotasks()
    })
    Host.current = Host.operator
    if (2 * this.#nextTask >= this.#tasks.length) {
      this.#tasks = this.#tasks.slice(this.#nextTask)
      this.#nextTask = 0
    }
    if (this.#tasks.length > 0) this.#scheduleStep()
  }
}

/** Schedules an event outside of any host, counted from the time of the running one. */
export function later(ms: number, event: () => void): void {
  events.schedule(Host.current.now - events.now + ms, event)
}

export function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => Host.current.after(ms, resolve))
}

/** Simulated milliseconds until the condition holds; infinite if it does not within `timeoutMs`. */
export async function timeUntil(holds: () => boolean, timeoutMs: number): Promise<number> {
  const start = Host.current.now
  for (let ms = 0; ms <= timeoutMs; ms = Host.current.now - start) {
    if (holds()) return ms
    await sleep(1 + ms / 50)
  }
  return Number.POSITIVE_INFINITY
}

/** Advances simulated time until the scenario has ended. */
export function simulate<T>(scenario: () => Promise<T>): Promise<T> {
  let isOver = false
  const turn = (): void => {
    for (let count = 0; count < EVENTS_PER_TURN && !isOver && realOperations.size === 0; count++) events.runNext()
    if (!isOver) void Promise.all(realOperations).then(() => setImmediate(turn))
  }
  setImmediate(turn)
  return Host.operator.run(scenario).finally(() => {
    isOver = true
  })
}
