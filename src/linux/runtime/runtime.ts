/** The resource use and the settings of this process's JavaScript runtime. */
import { readFileSync } from "node:fs"
import { JIT_THRESHOLD_FACTOR } from "../../base/limits.ts"

export interface Runtime {
  /** Processor time of the event loop so far. */
  loopMs(): number
  /** Resident memory that belongs to no file. */
  anonymousBytes(): number
  heapBytes(): number
  /**
   * Sets how eagerly the JIT compiles. In the mode `lazy`, code must run JIT_THRESHOLD_FACTOR times as often before it
   * is compiled.
   */
  setCompiler(mode: "normal" | "lazy"): void
  /** Discards compiled code and garbage when the running callback returns. Blocks for as long as a full collection. */
  shrink(): void
}

export const bunRuntime: Runtime = {
  loopMs() {
    const { user, system } = process.threadCpuUsage()
    return (user + system) / 1_000
  },
  anonymousBytes: () => 1_024 * Number(/^RssAnon:\s+(\d+)/m.exec(readFileSync("/proc/self/status", "utf8"))?.[1] ?? 0),
  heapBytes: () => process.memoryUsage().heapUsed,
  setCompiler: (mode) => Bun.unsafe.setJITPolicy(mode === "lazy" ? JIT_THRESHOLD_FACTOR : 1),
  shrink: () => Bun.shrink(),
}
