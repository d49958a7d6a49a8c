/** Keeps an idle daemon small: it stops compiling the code of its timers, and returns the memory of earlier work. */
import type { Component } from "../agent/components.ts"
import { type Clock, Timer } from "../base/clock.ts"
import type { Runtime } from "../linux/runtime/runtime.ts"
import type { ChangeBatch } from "../model/cluster-state.ts"

const SAMPLE_MS = 1_000
/** The daemon counts as loaded if it uses more processor time than this between two samples. */
export const LOAD_MS = 50
/** The daemon is idle after this long without load, and without a change of its endpoints. */
export const IDLE_AFTER_MS = 30_000
/** Shrinking the heap slows the next request, so it is repeated only after memory has grown by this much. */
export const SHRINK_GAIN_MIN_BYTES = 8 * 1_048_576
/** Largest heap that is shrunk, which bounds the pause. The runtime collects a larger heap in the background. */
export const SHRINK_HEAP_MAX_BYTES = 64 * 1_048_576

export interface IdleRuntimeOptions {
  nodeId: string
  runtime: Runtime
  clock: Clock
  /** Whether the process may pause. False on a leader with fast heartbeats, where a pause could cause an election. */
  mayPause: () => boolean
}

export class IdleRuntime implements Component {
  readonly #deps: IdleRuntimeOptions
  readonly #timer: Timer
  #loopMs = 0
  #quietMs = 0
  /** Whether the daemon is idle, and has not been allowed to pause since. */
  #awaitsPause = false
  /**
   * The process's anonymous memory after the heap was last shrunk; null until the sample that follows the shrinking.
   */
  #shrunkBytes: number | null = 0

  constructor(options: IdleRuntimeOptions) {
    this.#deps = options
    this.#timer = new Timer(options.clock, () => this.#sample())
  }

  /**
   * Switches to the normal JIT compiler and starts sampling. The executable starts with the lazy compiler
   * (scripts/compile.ts).
   */
  start(): void {
    this.#deps.runtime.setCompiler("normal")
    this.#timer.repeat(SAMPLE_MS)
  }

  applyBatch({ changes }: ChangeBatch): void {
    if (changes.some(({ type, value }) => type === "endpoint" && value?.nodeId === this.#deps.nodeId)) this.#noteLoad()
  }

  close(): void {
    this.#timer.close()
  }

  #sample(): void {
    const { runtime } = this.#deps
    const before = this.#loopMs
    this.#loopMs = runtime.loopMs()
    // The first sample after shrinking is not checked for load, because it includes the time of the shrinking.
    if (this.#shrunkBytes === null) this.#shrunkBytes = runtime.anonymousBytes()
    else if (this.#loopMs - before > LOAD_MS) return this.#noteLoad()
    this.#quietMs += SAMPLE_MS
    if (this.#quietMs === IDLE_AFTER_MS) runtime.setCompiler("lazy")
    else if (!this.#awaitsPause) return
    this.#awaitsPause = !this.#deps.mayPause()
    if (this.#awaitsPause) return
    const hasGrown = runtime.anonymousBytes() - this.#shrunkBytes >= SHRINK_GAIN_MIN_BYTES
    if (!hasGrown || runtime.heapBytes() > SHRINK_HEAP_MAX_BYTES) return
    this.#shrunkBytes = null
    runtime.shrink()
  }

  #noteLoad(): void {
    if (this.#quietMs >= IDLE_AFTER_MS) this.#deps.runtime.setCompiler("normal")
    this.#quietMs = 0
    this.#awaitsPause = false
  }
}
