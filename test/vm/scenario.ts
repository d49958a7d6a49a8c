import type { SavedState, Site } from "./site.ts"

export interface Scenario {
  name: string
  /** Null: new machines. */
  from: SavedState | null
  /**
   * Factor by which the machines' clocks run slower, so that more work fits into a second. Only if `from` is null:
   * a saved machine has calibrated its clock in real time, and only its timers would be late.
   */
  slowdown?: number
  /** Only the server's machine starts, and it counts its instructions. Only if `from` is null. */
  countsInstructions?: boolean
  /** Only the server's machine starts. Only if `from` is null. */
  isAlone?: boolean
  /** The memory of each machine. Only if `from` is null. */
  memoryMegabytes?: number
  /** The state that the machines are saved as when all checks have passed. */
  leaves?: SavedState
  /** By title, in order. A check throws if it fails; the later ones build on it, and are skipped then. */
  checks(site: Site): Record<string, () => Promise<unknown>>
}
