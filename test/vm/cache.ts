/** Kernels, disk images and saved machines are built once and kept in `.cache/vm`. */
import { existsSync, mkdirSync, mkdtempSync, readdirSync, renameSync, rmSync } from "node:fs"
import { join } from "node:path"
import { ROOT } from "../support/environment.ts"

export const VM_CACHE = join(ROOT, ".cache/vm")

/** The directory `name` of the cache. If it is missing, `build` fills a temporary one, which then takes its place. */
export function cachedDirectory(name: string, build: (directory: string) => void): string {
  const path = join(VM_CACHE, name)
  if (existsSync(path)) return path
  mkdirSync(VM_CACHE, { recursive: true })
  const building = mkdtempSync(`${path}.part-`)
  try {
    build(building)
    // Another process may have built it meanwhile.
    if (!existsSync(path)) renameSync(building, path)
  } finally {
    rmSync(building, { recursive: true, force: true })
  }
  return path
}

/** Removes the directories `KIND-*` other than `KIND-ID`: each build would leave gigabytes. */
export function dropOutdated(kind: string, id: string): void {
  const outdated = readdirSync(VM_CACHE).filter((name) => name.startsWith(`${kind}-`) && name !== `${kind}-${id}`)
  for (const name of outdated) rmSync(join(VM_CACHE, name), { recursive: true })
}
