import type { LabCheck } from "./verify/check.ts"
import type { Problem } from "../model/problem.ts"

/** Reports the current step. Shown on a terminal only. */
export type Progress = (step: string) => void

export interface UpProgress {
  step: Progress
  /** Reports warnings before a change that widens access, so that a later failure does not lose them. */
  widens(warnings: readonly Problem[]): void
  /** Reports the warnings about a workload that has started. */
  started(warnings: readonly Problem[]): void
}

export interface CheckProgress {
  step: Progress
  /** Reports a check. It is called once for each check, when its result is final. */
  checked(check: LabCheck): void
  /** Tells the user why a result takes long. */
  waiting(text: string): void
}
