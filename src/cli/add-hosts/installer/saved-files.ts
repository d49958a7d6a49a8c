/** Remembers files and directories, so that a failed join can be reverted. */
import { chmodSync, existsSync, lstatSync, readFileSync, readlinkSync, rmSync } from "node:fs"
import { dirname } from "node:path"
import { writeFileAtomic, writeLinkAtomic } from "../../../linux/files/atomic-files.ts"
import { tryOr } from "../../../base/errors.ts"
import { removeDirectories } from "../../install/installed-files.ts"

/**
 * Returns a function that restores the files and links at `paths`, and deletes the paths that do not exist now. It
 * leaves the content of an existing directory alone.
 */
export function saveFiles(paths: readonly string[]): () => void {
  const entries = paths.map((path) => ({ path, restore: saveEntry(path) }))
  const directories = [...new Set(paths.flatMap(missingParents))].sort()
  return () => {
    // Deletions come first, because the disk may be full.
    for (const { path, restore } of entries)
      if (restore === null && tryOr(null, () => lstatSync(path))) rmSync(path, { recursive: true, force: true })
    for (const { restore } of entries) restore?.()
    removeDirectories("", directories)
  }
}

function saveEntry(path: string): (() => void) | null {
  const entry = lstatSync(path, { throwIfNoEntry: false })
  if (!entry) return null
  if (entry.isSymbolicLink()) {
    const target = readlinkSync(path)
    return () => writeLinkAtomic(path, target)
  }
  if (!entry.isFile()) return () => {}
  const content = readFileSync(path)
  return () => {
    if (existsSync(path) && readFileSync(path).equals(content)) return
    writeFileAtomic(path, content, entry.mode)
    chmodSync(path, entry.mode)
  }
}

function missingParents(path: string): string[] {
  const parent = dirname(path)
  return existsSync(parent) ? [] : [...missingParents(parent), parent]
}
