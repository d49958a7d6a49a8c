/** Checks the data directory, and that the native library can be unpacked and loaded. */
import { existsSync, statfsSync } from "node:fs"
import { dirname, join } from "node:path"
import { STORE_RESERVE_BYTES, UNPACK_MIN_BYTES } from "../../base/limits.ts"
import { statfs } from "../../linux/libc.ts"
import { networkFileSystem } from "../../linux/mounts.ts"
import { type Check, type Finding, failed, ok, warning } from "../check.ts"

/** ST_* of statvfs(3). */
const ST_RDONLY = 1
const ST_NOEXEC = 8

export const temporaryDirectory: Check = {
  name: "temporary directory",
  run({ options }): Finding[] {
    const candidates = [join(options.runDir, "tmp"), join(options.dataDir, "tmp")]
    const reasons: string[] = []
    for (const directory of candidates) {
      const why = whyUnusable(directory)
      if (why === null) return [ok(`${directory}: the native library can be unpacked and loaded there`)]
      reasons.push(`${directory} is ${why}`)
    }
    return [
      failed(
        `no directory for the native library: ${reasons.join(", ")}`,
        "free some space, mount one of them read-write and exec, or choose others with --run-dir or --data-dir",
      ),
    ]
  },
}

export const dataDirectory: Check = {
  name: "data directory",
  run({ options }): Finding[] {
    const { place, freeBytes, flags } = fileSystemOf(options.dataDir)
    if ((flags & ST_RDONLY) !== 0)
      return [failed(`${options.dataDir}: ${place} is mounted read-only`, "choose another directory with --data-dir")]
    const free = `${Math.floor(freeBytes / 1_048_576)} MB free`
    if (freeBytes < 64 * STORE_RESERVE_BYTES)
      return [warning(`${options.dataDir}: ${free}, too little for the store to grow`, "free some space there")]
    const remote = networkFileSystem(options.dataDir)
    if (remote !== null)
      return [
        warning(
          `${options.dataDir}: on ${remote}: the store needs memory maps and locks, which are not reliable there`,
          "choose a directory on a local disk with --data-dir",
        ),
      ]
    return [ok(`${options.dataDir}: ${free}`)]
  },
}

function whyUnusable(directory: string): string | null {
  const { flags, freeBytes } = fileSystemOf(directory)
  if ((flags & ST_NOEXEC) !== 0) return "mounted noexec"
  if ((flags & ST_RDONLY) !== 0) return "mounted read-only"
  return freeBytes < UNPACK_MIN_BYTES ? "full" : null
}

/** File system of the directory; if it does not exist yet, of its nearest existing parent. */
function fileSystemOf(directory: string): { place: string; flags: number; freeBytes: number } {
  let existing = directory
  while (!existsSync(existing) && dirname(existing) !== existing) existing = dirname(existing)
  const { bavail, bsize } = statfsSync(existing)
  return { place: existing, flags: statfs(existing).flags, freeBytes: bavail * bsize }
}
