/** Reports the current step. Shown on a terminal only. */
export type Progress = (step: string) => void

/** Progress of steps that can end with failed checks. */
export interface CheckProgress {
  step: Progress
  /** Marks the current step as failed. */
  failed(): void
}
