import { statSync } from "node:fs"
import { tryOr } from "../../base/errors.ts"

/** Returns the device and inode of the file at a path, or null if the path leads to no file. */
export function fileId(path: string): string | null {
  const stats = tryOr(null, () => statSync(path, { bigint: true }))
  return stats && `${stats.dev}:${stats.ino}`
}
