/**
 * Runs one kind of the data plane's work, with one job for each network. A run begins at once and goes on in the
 * background if it needs more than one time slice. Requests during a run share the next one. A failed run is recorded
 * as a fault.
 */
import { setImmediate as nextTurn } from "node:timers/promises"
import type { Clock } from "../../base/clock.ts"
import { Job } from "../../base/job.ts"
import { runBlocking, type Steps, slowCall, waitFor } from "../../base/steps.ts"
import type { Faults, Subject } from "./faults.ts"
import type { KernelFailure } from "./kernel-health.ts"

/** Stands for the network's id in a kind of work that has only one job. */
const WHOLE_NODE = ""

let lastTurn: Promise<void> = Promise.resolve()
/** True if `takeThisTurn` was called since the next slice began to wait. */
let isTurnTaken = false

/**
 * Resolves in a turn of the event loop that no other slice shares. It waits for two turns, because the first may follow a
 * timer without any socket having been read.
 */
export function turnForSlice(): Promise<void> {
  lastTurn = lastTurn.then(async () => {
    isTurnTaken = false
    await nextTurn().then(() => nextTurn())
    // A slice gives way only once, so that other work cannot hold it up for ever.
    if (isTurnTaken) await nextTurn().then(() => nextTurn())
  })
  return lastTurn
}

/** Keeps the next slice out of this turn of the event loop. Call it from long work that a timer or a socket has started. */
export function takeThisTurn(): void {
  isTurnTaken = true
}

/** Lets the event loop do other work before the job goes on. */
export function endOfSlice(): Steps<void> {
  return slowCall({ blocking() {}, background: turnForSlice })
}

export interface JobKind {
  part: string
  /**
   * What the job does: reconcile, write tables, or delete tracked connections. A job may start jobs that are later in
   * this list, so `settled` awaits them in this order. Jobs for `connections` list conntrack, which is expensive, so
   * the networks take turns.
   */
  stage: "passes" | "tables" | "connections"
  /** Does all that is due for the network. It calls `endOfSlice` between two slices. */
  work: (networkId: string) => Steps<void>
  /** If this returns false, `work` is not run for the network, and the fault of an earlier run stays. */
  isDue?: (networkId: string) => boolean
  /** Called when a network's last run has succeeded in the background. It must not throw. */
  onEnd?: (networkId: string) => void
}

export interface JobsContext {
  clock: Clock
  faults: Faults
  /** Returns false for a network that has left this node. A job that fails in the background is no fault then. */
  isLocal: (networkId: string) => boolean
}

/**
 * `pending` and `settled` wait for a requested run unless it is `unawaited`. With `throwing`, an error of the first slice
 * goes to the caller and is no fault.
 */
type RequestMode = "awaited" | "unawaited" | "throwing"

interface Failure {
  error: unknown
}

/** The job of one network, from its first request until it is idle again. */
interface Slot {
  job: Job<Failure | null>
  steps?: Steps<void>
  /** The last run that somebody may wait for, until it has ended. */
  awaited: Promise<Failure | null> | null
  /** The mode of the `request` call that is running the job's first slice synchronously. It is null in later slices. */
  starter: RequestMode | null
  failure: Failure | null
  repairingSince: string | null
}

export class Jobs {
  readonly #slots = new Map<string, Slot>()
  /** The run that has begun last, until it has ended. */
  #lastRun: Promise<unknown> | null = null

  constructor(
    private readonly deps: JobsContext,
    readonly kind: JobKind,
  ) {}

  get isIdle(): boolean {
    return this.#slots.size === 0
  }

  isRunning(id = WHOLE_NODE): boolean {
    return this.#slots.has(id)
  }

  /** Asks for a run for the network. A run that needs only one slice has ended when this returns. */
  request(id = WHOLE_NODE, mode: RequestMode = "awaited"): void {
    const slot = this.#slots.getOrInsertComputed(id, () => this.#newSlot(id))
    const isFirst = slot.job.pending === null
    if (isFirst) slot.starter = mode
    void slot.job.run()
    if (isFirst) slot.starter = null
    if (slot.job.pending) this.deps.faults.renew(this.#subject(id))
    else if (mode === "throwing" && slot.failure) throw slot.failure.error
    if (mode !== "unawaited") slot.awaited = slot.job.pending
  }

  /** Asks for a run without making `settled` wait for it. */
  requestUnawaited(id = WHOLE_NODE): void {
    this.request(id, "unawaited")
  }

  /** Does the work for the whole node now, and blocks the event loop meanwhile. The job must be idle. */
  runBlocking(): void {
    this.deps.faults.attempt(this.#subject(WHOLE_NODE), () => runBlocking(this.kind.work(WHOLE_NODE)))
  }

  /** Resolves when the network's awaited runs have ended, with the failure of the last. It is null if they have ended. */
  pending(id = WHOLE_NODE): Promise<Failure | null> | null {
    return this.#slots.get(id)?.awaited ?? null
  }

  /** Resolves when the awaited runs of all networks have ended. It is null if they have ended, and never rejects. */
  get allPending(): Promise<unknown> | null {
    if (this.isIdle) return null
    const runs = [...this.#slots.values()].flatMap(({ awaited }) => awaited ?? [])
    return runs.length > 0 ? Promise.all(runs) : null
  }

  /** Waits for the awaited runs of these networks, and throws the error of the first one that has failed. */
  async requireSuccess(ids: readonly string[]): Promise<void> {
    const failure = (await Promise.all(ids.map((id) => this.pending(id)))).find((result) => result !== null)
    if (failure) throw failure.error
  }

  /** Resolves when no run is left, awaited or not. Returns undefined if that is so already. */
  drain(): Promise<void> | undefined {
    const [slot] = this.#slots.values()
    return slot?.job.pending?.then(() => this.drain())
  }

  /** Stops the network's job after its current slice, and drops the run that was to follow. */
  cancel(id: string): void {
    this.#slots.get(id)?.steps?.return()
    this.#slots.delete(id)
  }

  /** Notes that the network's state is wrong or unknown until its current run ends. The node is not in sync meanwhile. */
  markRepair(id = WHOLE_NODE): void {
    const slot = this.#slots.get(id)
    if (slot) slot.repairingSince ??= new Date(this.deps.clock.now()).toISOString()
  }

  /** The repairs that `markRepair` has noted and that have not ended. */
  get unfinished(): KernelFailure[] {
    return [...this.#slots].flatMap(([id, { repairingSince: since }]) =>
      since === null ? [] : { ...this.#subject(id), since, reason: "still being compared or written" },
    )
  }

  #newSlot(id: string): Slot {
    const job = new Job(() => this.#run(id, slot))
    const slot: Slot = { job, awaited: null, starter: null, failure: null, repairingSince: null }
    return slot
  }

  *#run(id: string, slot: Slot): Steps<Failure | null> {
    const before = this.#lastRun
    const run = slot.job.running
    const isCancelled = () => this.#slots.get(id) !== slot
    this.#lastRun = run
    if (before && this.kind.stage === "connections") yield* waitFor(before)
    const isDue = !isCancelled() && (this.kind.isDue?.(id) ?? true)
    slot.failure = isDue ? yield* this.#work(id, slot) : null
    if (this.#lastRun === run) this.#lastRun = null
    // Callers that wait for a cancelled run wait for the run that has replaced it.
    if (isCancelled()) return yield* waitFor(Promise.resolve(this.pending(id)))
    if (isDue) this.#report(id, slot)
    slot.repairingSince = null
    if (slot.awaited === run) slot.awaited = null
    if (slot.job.pending !== run) return slot.failure
    this.#slots.delete(id)
    if (!slot.failure && slot.starter === null) this.kind.onEnd?.(id)
    return slot.failure
  }

  *#work(id: string, slot: Slot): Steps<Failure | null> {
    try {
      slot.steps = this.kind.work(id)
      yield* slot.steps
      return null
    } catch (error) {
      return { error }
    }
  }

  #report(id: string, { failure, starter }: Slot): void {
    const { faults, isLocal } = this.deps
    const isFault = starter === null ? id === WHOLE_NODE || isLocal(id) : starter !== "throwing"
    if (!failure) faults.succeeded(this.#subject(id))
    else if (isFault) faults.failed(this.#subject(id), failure.error)
  }

  #subject(id: string): Subject {
    const { part, stage } = this.kind
    return { part, networkId: id === WHOLE_NODE ? undefined : id, step: `job for ${stage}` }
  }
}
