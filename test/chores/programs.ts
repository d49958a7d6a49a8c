/** The executables of a walk. */
import { ovlCommand } from "../support/cluster.ts"
import { OLD_RELEASE } from "./model.ts"
import type { Programs } from "./site.ts"
import { requireRelease } from "../support/harness.ts"

/** `underTest` is a path; by default the build. */
export function programsOf(underTest?: string): Programs {
  return {
    new: underTest === undefined ? ovlCommand() : [underTest],
    old: () => [requireRelease(OLD_RELEASE)],
  }
}
