import type { Problem } from "../model/node.ts"
import type { LabCheck } from "./verify/check.ts"

/** Reports the current step. Shown on a terminal only. */
export type Progress = (step: string) => void

export interface UpProgress {
  step: Progress
  /** Called before the change that widens access, so that a later failure does not lose the warnings. */
  widens(warnings: readonly Problem[]): void
}

export interface CheckProgress {
  step: Progress
  /** Called once for each check, when its result is final. */
  checked(check: LabCheck): void
  /** Says why a result takes long. */
  waiting(text: string): void
}
