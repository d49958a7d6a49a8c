/** Keeps an idle daemon small: it stops compiling the code of its timers, and returns the memory of earlier work. */
import type { Component } from "../agent/components.ts"
import { type Clock, Timer } from "../base/clock.ts"
import type { Runtime } from "../linux/runtime.ts"
import type { ChangeBatch } from "../model/catalog.ts"

const SAMPLE_MS = 1_000
/** More processor time than this between two samples is load. */
export const LOAD_MS = 50
/** The daemon is idle after this long without load, and without a change of its endpoints. */
export const IDLE_AFTER_MS = 30_000
/** Shrinking slows the next request, so it is repeated only for this much more memory than it has left. */
export const SHRINK_GAIN_MIN_BYTES = 8 * 1_048_576
/** Bounds the pause. A larger heap is left to the runtime, which collects it in the background. */
export const SHRINK_HEAP_MAX_BYTES = 64 * 1_048_576

export interface IdleRuntimeOptions {
  nodeId: string
  runtime: Runtime
  clock: Clock
  /** False on the leader of several servers, where a pause could cause an election. */
  mayPause: () => boolean
}

export class IdleRuntime implements Component {
  readonly #o: IdleRuntimeOptions
  readonly #timer: Timer
  #loopMs = 0
  #quietMs = 0
  /** Anonymous memory after the last shrinking; null until the sample that follows it. */
  #shrunkBytes: number | null = 0

  constructor(options: IdleRuntimeOptions) {
    this.#o = options
    this.#timer = new Timer(options.clock, () => this.#sample())
  }

  /** The executable starts with the lazy compiler (scripts/compile.ts). */
  start(): void {
    this.#o.runtime.setCompiler("normal")
    this.#timer.repeat(SAMPLE_MS)
  }

  applyBatch({ changes }: ChangeBatch): void {
    if (changes.some(({ type, value }) => type === "endpoint" && value?.nodeId === this.#o.nodeId)) this.#noteLoad()
  }

  close(): void {
    this.#timer.close()
  }

  #sample(): void {
    const { runtime } = this.#o
    const before = this.#loopMs
    this.#loopMs = runtime.loopMs()
    // The time of the shrinking itself is no load.
    if (this.#shrunkBytes === null) this.#shrunkBytes = runtime.anonymousBytes()
    else if (this.#loopMs - before > LOAD_MS) return this.#noteLoad()
    this.#quietMs += SAMPLE_MS
    if (this.#quietMs !== IDLE_AFTER_MS) return
    runtime.setCompiler("lazy")
    const hasGrown = runtime.anonymousBytes() - this.#shrunkBytes >= SHRINK_GAIN_MIN_BYTES
    if (!hasGrown || runtime.heapBytes() > SHRINK_HEAP_MAX_BYTES || !this.#o.mayPause()) return
    this.#shrunkBytes = null
    runtime.shrink()
  }

  #noteLoad(): void {
    if (this.#quietMs >= IDLE_AFTER_MS) this.#o.runtime.setCompiler("normal")
    this.#quietMs = 0
  }
}
