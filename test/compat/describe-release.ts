/** Declares tests that run a release's executable as root. */
import { describeUnless, isRoot, NOT_ROOT, type Obstacle } from "../support/needs.ts"
import { type Release, releasedProgram } from "./released.ts"

/** As `describe`; `body` gets the executable's path. The tests are skipped without root, the release, or with an obstacle. */
export function describeWithRelease(release: Release, ...obstacles: Obstacle[]) {
  const released = isRoot ? releasedProgram(release) : { missing: NOT_ROOT }
  const describe = describeUnless("missing" in released ? released.missing : null, ...obstacles)
  return (title: string, body: (path: string) => void): void =>
    describe(title, () => body("path" in released ? released.path : ""))
}
