/**
 * Changes source text while this process loads it; the files stay unchanged. This gives each simulation its own limits, and
 * makes mutants: versions of the core with one bug.
 */
import { readFileSync } from "node:fs"
import { join } from "node:path"

const SOURCE = join(import.meta.dir, "../../src")

export interface Patch {
  /** Below `src/`. */
  readonly file: string
  /** Must occur exactly once in the file; otherwise the patch is outdated. */
  readonly find: string
  readonly replace: string
}

/** The patch does not match the current source. */
export class StalePatch extends Error {}

/** Must be called before any of the files is imported. Throws StalePatch. */
export function patchSources(patches: readonly Patch[]): void {
  installLoader(patchedTexts(patches))
}

/** The changed files by path. Throws StalePatch. */
export function patchedTexts(patches: readonly Patch[]): Map<string, string> {
  const texts = new Map<string, string>()
  for (const { file, find, replace } of patches) {
    const path = join(SOURCE, file)
    const text = texts.get(path) ?? readFileSync(path, "utf8")
    const parts = text.split(find)
    if (parts.length !== 2) {
      throw new StalePatch(`src/${file} has ${JSON.stringify(find)} ${parts.length - 1} times, not once`)
    }
    texts.set(path, parts.join(replace))
  }
  return texts
}

function installLoader(texts: ReadonlyMap<string, string>): void {
  const filter = new RegExp(
    `(${[...texts.keys()].map((path) => path.replaceAll(/[.*+?^$()[\]{}|\\]/g, "\\$&")).join("|")})$`,
  )
  Bun.plugin({
    name: "patches",
    setup(build) {
      build.onLoad({ filter }, ({ path }) => ({
        contents: texts.get(path) ?? readFileSync(path, "utf8"),
        loader: "ts",
      }))
    },
  })
}
