/**
 * The record of `ovl install` that `ovl uninstall` reverts: each file with the hash of its content, the created
 * directories, and the daemon's arguments. Contains no secret.
 */
import { mkdirSync, readFileSync, rmSync } from "node:fs"
import { dirname, join } from "node:path"
import * as z from "zod"
import { OvlError } from "../../base/errors.ts"
import { writeFileAtomic } from "../../linux/files/atomic-files.ts"
import { parseJson } from "../../base/json.ts"
import { shellWord } from "../../base/shell-word.ts"
import { nullOnErrno } from "../../linux/errno.ts"

export const MANIFEST_PATH = "/etc/ovl/installed.json"

const manifestSchema = z.object({
  version: z.literal(1),
  /** Arguments of the program in the unit. */
  start: z.array(z.string()),
  dataDir: z.string(),
  runDir: z.string(),
  files: z.array(z.object({ path: z.string(), sha256: z.string() })),
  /** The directories that `ovl install` created, in order of creation. */
  directories: z.array(z.string()),
})
export type Manifest = z.infer<typeof manifestSchema>

/** Reads the record of installed files; null if nothing is installed below `root`. Errors: install_record_corrupt. */
export function readManifest(root: string): Manifest | null {
  const path = join(root, MANIFEST_PATH)
  const text = nullOnErrno(["ENOENT", "ENOTDIR"], () => readFileSync(path, "utf8"))
  if (text === null) return null
  const manifest = parseJson(manifestSchema, text)
  if (manifest) return manifest
  throw new OvlError("install_record_corrupt", `cannot read the record of installed files: ${path} is corrupt`, {
    hint: `remove it with \`rm ${shellWord(path)}\`, then repeat the first \`ovl install\` with all its arguments and --force, which replaces the installed files that you have edited`,
  })
}

export function writeManifest(root: string, manifest: Manifest): void {
  const path = join(root, MANIFEST_PATH)
  mkdirSync(dirname(path), { recursive: true })
  writeFileAtomic(path, `${JSON.stringify(manifest, null, 2)}\n`, 0o644)
}

export function removeManifest(root: string): void {
  rmSync(join(root, MANIFEST_PATH), { force: true })
}
