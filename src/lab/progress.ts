import type { Problem } from "../model/node.ts"

/** Reports the current step. Shown on a terminal only. */
export type Progress = (step: string) => void

export interface UpProgress {
  step: Progress
  /** Called before the change that widens access, so that a later failure does not lose the warnings. */
  widens(warnings: readonly Problem[]): void
}

/** Progress of steps that can end with failed checks. */
export interface CheckProgress {
  step: Progress
  /** Marks the current step as failed. */
  failed(): void
}
