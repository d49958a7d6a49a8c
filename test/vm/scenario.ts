import type { SavedState, Site } from "./site.ts"

export interface Scenario {
  name: string
  /** Null: new machines. */
  from: SavedState | null
  /** How many times slower their clocks run, so that more work fits into their second. Only for new machines. */
  slowdown?: number
  /** The state that the machines are saved as when all checks have passed. */
  leaves?: SavedState
  /** By title, in order. A check throws if it fails; the later ones build on it, and are skipped then. */
  checks(site: Site): Record<string, () => Promise<unknown>>
}
