/** Counts repairs, reports them, and keeps the failures that are not resolved yet. */
import { asOvlError } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import { type Operation, renderPlan } from "../../model/kernel/operation.ts"
import { isPin } from "../../overlay/operations.ts"
import type { Repair } from "../events/repair.ts"
import type { KernelFailure } from "./kernel-health.ts"
import { findingsByOperation, type ObservedState } from "./repair-findings.ts"

export interface RepairTrackerOptions {
  kernel: Pick<Kernel, "apply" | "hasChangedSysctl">
  log: Log
  onRepair: (repair: Repair) => void
}

export class RepairTracker {
  readonly #o: RepairTrackerOptions
  /** Objects repaired since the start. */
  count = 0
  /** True until the first reconcile has ended, which may find the kernel as an earlier release has left it. */
  isStarting = true
  #isReporting = true
  /** Failures by step. */
  readonly #problems = new Map<string, KernelFailure>()
  /** Those from before the last full reconcile, which are not logged again. */
  #formerProblems = new Map<string, KernelFailure>()

  constructor(options: RepairTrackerOptions) {
    this.#o = options
  }

  get problems(): KernelFailure[] {
    return [...this.#problems.values()]
  }

  /** Call before a full reconcile, which finds again what is still wrong. */
  clearProblems(): void {
    this.#formerProblems = new Map(this.#problems)
    this.#problems.clear()
  }

  /** Runs a step. A failure is kept until the same step succeeds. */
  attempt<T>(what: string, step: () => T): T | undefined {
    try {
      const result = step()
      this.succeeded(what)
      return result
    } catch (error) {
      this.failed(what, error)
      return undefined
    }
  }

  /** The two ends of `attempt`, for a step that runs in the background. */
  succeeded(what: string): void {
    this.#problems.delete(what)
    this.#formerProblems.delete(what)
  }

  failed(what: string, error: unknown): void {
    const { message, hint } = asOvlError(error, what)
    const known = this.#problems.get(what) ?? this.#formerProblems.get(what)
    if (known?.message !== message) this.#o.log.error("cannot reconcile", { what, why: message })
    this.#problems.set(what, { message, hint })
  }

  /** Reports and carries out a repair. Throws the first refusal, after everything possible was done. */
  apply(operations: readonly Operation[], observed: ObservedState): void {
    if (operations.length === 0) return
    this.report(operations, observed)
    this.#o.kernel.apply(operations, "best-effort")
  }

  /** Reports a repair that the caller carries out. */
  report(operations: readonly Operation[], observed: ObservedState): void {
    const repairs = operations.filter((each) => !this.#isFirstSetting(each))
    if (repairs.length > 0)
      this.record({ findings: [...findingsByOperation(repairs, observed).values()], plan: renderPlan(repairs) })
  }

  /**
   * Nothing was damaged if a device that is new on the host, such as a container's, gets its settings, or if a bridge
   * gets the rows for remote endpoints that 0.2.0 does not write.
   */
  #isFirstSetting(operation: Operation): boolean {
    if (isPin(operation)) return this.isStarting
    return operation.op === "sysctl" && operation.remember && !this.#o.kernel.hasChangedSysctl(operation.key)
  }

  /** What `step` writes is a wanted change, and does not count as a repair. */
  unreported(step: () => void): void {
    this.#isReporting = false
    try {
      step()
    } finally {
      this.#isReporting = true
    }
  }

  record(repair: Repair): void {
    if (!this.#isReporting) return
    this.count += repair.findings.length
    this.#o.onRepair(repair)
  }
}
