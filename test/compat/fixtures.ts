/** Where the recorded data of the releases are. */
import { join } from "node:path"
import type { Release } from "./released.ts"

/** The surface of the last release. Each release replaces this file. */
export const SURFACE_FILE = join(import.meta.dir, "testdata/surface.txt")

/** The folder with the data of clusters that a release made. */
export function fixturesOf(release: Release): string {
  return join(import.meta.dir, "testdata", release)
}
