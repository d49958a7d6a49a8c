/** The JavaScript runtime of this process: what it uses, and its settings. */
import { readFileSync } from "node:fs"
import { JIT_THRESHOLD_FACTOR } from "../base/limits.ts"

export interface Runtime {
  /** Processor time of the event loop so far. */
  loopMs(): number
  /** Resident memory that belongs to no file. */
  anonymousBytes(): number
  heapBytes(): number
  /** `lazy` compiles only code that runs JIT_THRESHOLD_FACTOR times as often. */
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
