/**
 * Chooses the directory into which the executable unpacks the LMDB addon, since /tmp may be missing, full or mounted
 * noexec. The addon stays there, so that the next start needs no free space.
 */
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, statfsSync } from "node:fs"
import { join } from "node:path"
import { messageOf, OvlError } from "../../base/errors.ts"
import { UNPACK_MIN_BYTES } from "../../base/limits.ts"

/** The build defines the `Bun.hash` of the embedded addon. It is missing when ovl runs from source. */
declare const OVL_ADDON_HASH: string | undefined

const ST_RDONLY = 1
const ST_NOEXEC = 8

/** The global key under which the loader in `scripts/compile.ts` finds the unpack directory. */
const UNPACK_DIRECTORY = Symbol.for("ovl.unpack-directory")

/**
 * Runs `load`, which imports the store and so unpacks and loads the addon. The directory is below the run directory or, if
 * that is unsuitable, below the data directory. Errors: tmp_noexec, tmp_unusable, library_unloadable.
 */
export async function importStore<T>(runDir: string, dataDir: string, load: () => Promise<T>): Promise<T> {
  const { statfs } = await import("../../linux/libc.ts")
  const directory = firstUsable([join(runDir, "tmp"), join(dataDir, "tmp")], (path) => {
    const { bavail, bsize } = statfsSync(path)
    return { flags: statfs(path).flags, freeBytes: bavail * bsize }
  })
  Object.assign(globalThis, { [UNPACK_DIRECTORY]: directory })
  return load().catch((cause) => {
    throw explainImportError(cause, directory)
  })
}

/**
 * Explains a failure to unpack or load the addon. An error that comes neither from the dynamic loader nor from a file
 * in `directory` is returned unchanged.
 */
function explainImportError(cause: unknown, directory: string): unknown {
  const { code, syscall, path = directory } = cause as NodeJS.ErrnoException
  const why = messageOf(cause)
  if (code === "ERR_DLOPEN_FAILED")
    return new OvlError("library_unloadable", `cannot start: the store's library cannot be loaded: ${why}`, {
      hint: loaderHint(why, directory),
      cause,
    })
  if (syscall === undefined || !path.startsWith(directory)) return cause
  return new OvlError("tmp_unusable", `cannot start: the store's library cannot be unpacked: ${why}`, {
    hint: `check the free space and the permissions of ${directory}, or choose another --run-dir`,
    cause,
  })
}

/**
 * Returns the hint for an error message of dlopen(3). An addon for musl asks for `libc.so` or `libc.musl-*`, which is
 * not a library of glibc.
 */
function loaderHint(message: string, directory: string): string {
  if (/failed to map segment|Permission denied|Operation not permitted/.test(message))
    return `allow ovl to execute files in ${directory} (SELinux, AppArmor, fapolicyd), or choose another --run-dir`
  if (/(lib(stdc\+\+|gcc_s)\.so[.\d]*: |version .\w+_[\d.]+' not found)/.test(message))
    return "install glibc 2.34 and libstdc++ 11 or later (Debian: libstdc++6), and unset LD_LIBRARY_PATH if it names other ones"
  return "this executable has a library for another C library or processor: install a package of ovl, or build it again"
}

/** Mount flags (ST_*) and free space of a file system. */
export interface FileSystemFacts {
  flags: number
  freeBytes: number
}

/**
 * Returns the first directory from which a library can be loaded, and creates it if it is missing. Exported for tests.
 */
export function firstUsable(candidates: readonly string[], factsOf: (path: string) => FileSystemFacts): string {
  const reasons: string[] = []
  const created: string[] = []
  let noexec = false
  for (const dir of candidates) {
    try {
      if (mkdirSync(dir, { recursive: true, mode: 0o700 }) !== undefined) created.push(dir)
      removeUnpacked(dir)
      const why = whyUnusable(factsOf(dir), isThisAddon(join(dir, "lmdb.node")))
      if (why === null) return dir
      noexec ||= why === NOEXEC
      reasons.push(`${dir} is ${why}`)
    } catch (error) {
      reasons.push(`${dir}: ${(error as NodeJS.ErrnoException).code ?? error}`)
    }
  }
  for (const dir of created) rmSync(dir, { recursive: true, force: true })
  throw new OvlError(
    noexec ? "tmp_noexec" : "tmp_unusable",
    `cannot start: no directory to unpack a library into: ${reasons.join(", ")}`,
    {
      hint: "free up space there, mount one of them read-write and with exec, or choose others with --run-dir or --data-dir",
    },
  )
}

/** Another release's addon must be replaced, which needs free space. */
function isThisAddon(path: string): boolean {
  return typeof OVL_ADDON_HASH === "string" && existsSync(path) && `${Bun.hash(readFileSync(path))}` === OVL_ADDON_HASH
}

const NOEXEC = "mounted noexec"

function whyUnusable({ flags, freeBytes }: FileSystemFacts, isUnpacked: boolean): string | null {
  if ((flags & ST_NOEXEC) !== 0) return NOEXEC
  if ((flags & ST_RDONLY) !== 0) return "mounted read-only"
  return !isUnpacked && freeBytes < UNPACK_MIN_BYTES ? "full" : null
}

/** Removes libraries that older releases or interrupted starts unpacked; each has some megabytes. */
function removeUnpacked(dir: string): void {
  for (const name of readdirSync(dir)) if (/^(\.bun-|lmdb-\d)/.test(name)) rmSync(join(dir, name), { force: true })
}
