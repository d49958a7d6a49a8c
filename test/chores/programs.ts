/** The executables of a walk. */
import { releasedProgram } from "../compat/released.ts"
import { ovlCommand } from "../support/cluster.ts"
import { OLD_RELEASE } from "./model.ts"
import type { Programs } from "./site.ts"

/** `underTest` is a path; by default the build. */
export function programsOf(underTest?: string): Programs {
  return {
    new: underTest === undefined ? ovlCommand() : [underTest],
    old() {
      const release = releasedProgram(OLD_RELEASE)
      if ("missing" in release) throw new Error(release.missing)
      return [release.path]
    },
  }
}
