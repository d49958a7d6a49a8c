/** The list of a folder's files in the format of sha256sum(1). */
import { createHash } from "node:crypto"
import { existsSync, readFileSync, writeFileSync } from "node:fs"
import { join, relative } from "node:path"

export const CHECKSUMS_FILE = "SHA256SUMS"

function checksumOf(path: string): string {
  return createHash("sha256").update(readFileSync(path)).digest("hex")
}

/** `paths` are those of files in or below `directory`. */
export function writeChecksums(directory: string, paths: readonly string[]): void {
  const lines = paths.map((path) => `${checksumOf(path)}  ${relative(directory, path)}\n`)
  writeFileSync(join(directory, CHECKSUMS_FILE), lines.join(""))
}

/** Returns the paths of the listed files. Throws if a file does not match its checksum. */
export function verifiedFiles(directory: string): string[] {
  const list = join(directory, CHECKSUMS_FILE)
  if (!existsSync(list)) throw new Error(`${list} is missing\nhint: make dist`)
  return [...readFileSync(list, "utf8").matchAll(/^(\w+) {2}(.+)$/gm)].map(([, checksum, name]) => {
    const path = join(directory, name!)
    if (checksumOf(path) !== checksum) throw new Error(`${path} does not match its checksum in ${list}`)
    return path
  })
}
