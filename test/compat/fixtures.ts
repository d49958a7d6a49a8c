/** Where the recorded data of the releases are. */
import { join } from "node:path"
import type { Release } from "./released.ts"

/** The folder with the surface of a release and the data of a cluster that it made. */
export function fixturesOf(release: Release): string {
  return join(import.meta.dir, "testdata", release)
}
