/**
 * The releases, as executables: programs, data and clusters that they made must go on with this build. Each is built
 * from the history once, and kept in `.cache`.
 */
import { spawnSync } from "node:child_process"
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs"
import { join } from "node:path"
import { cLibraryOf } from "../../scripts/elf.ts"
import { git } from "../../scripts/git.ts"
import { ROOT } from "../support/environment.ts"

/** Oldest first. */
const COMMITS = {
  "0.1.0": "cf1b6838c90cdbb671b087dfcbddfec322a4d98c",
  "0.2.0": "ce68d0a1776aa162040e32e3bc875157883eb4a1",
  "0.3.0": "03170701ac84a069fa7237367d01046bad7649f7",
  "0.4.0": "79e94c24d9b4111c3f41795bbbdc0ffcbcc007ec",
  "0.5.0": "000f2dfb9e14e6a4ff0128ae69cb94bf7327f706",
  "0.6.0": "9a5ec7815c6baa95bd50ca64953d9872593ef669",
} as const

export type Release = keyof typeof COMMITS

interface LockFile {
  packages: Record<string, { version: string }>
}

export const RELEASES = Object.keys(COMMITS) as Release[]
/** A test that needs a release without some feature names that release, since this one changes. */
export const LAST_RELEASE = RELEASES.at(-1)!

/** Whether `release` is `first` or a later one. */
export function isSince(release: Release, first: Release): boolean {
  return RELEASES.indexOf(release) >= RELEASES.indexOf(first)
}

export function releasesSince(first: Release): Release[] {
  return RELEASES.filter((release) => isSince(release, first))
}

/** Returns the version of Bun that the release was built with. The history must have the release's commit. */
export function bunVersionOf(release: Release): string {
  const lock = JSON.parse(git(ROOT, "show", `${COMMITS[release]}:package-lock.json`)!) as LockFile
  return lock.packages["node_modules/bun"]!.version
}

/** The path of the executable, or why there is none. Throws when the sources are there and cannot be built. */
export function releasedProgram(release: Release): { path: string } | { missing: string } {
  const commit = COMMITS[release]
  const cached = join(ROOT, ".cache/released", commit)
  const path = join(cached, "ovl")
  if (existsSync(path)) return { path }
  const missing = missingCommit(commit)
  if (missing !== null) return { missing }
  mkdirSync(cached, { recursive: true })
  const tree = mkdtempSync(join(cached, "tree-"))
  try {
    if (git(ROOT, "archive", `--output=${join(tree, "sources.tar")}`, commit) === null)
      throw new Error(`released build: git archive ${commit} has failed`)
    run(["tar", "-xf", "sources.tar"], tree)
    const script = join(tree, "scripts/compile.ts")
    writeFileSync(script, withCLibrary(readFileSync(script, "utf8"), cLibraryOf(readFileSync(process.execPath))))
    installPackages(tree)
    // The Bun that builds a program becomes its runtime, so only the release's own Bun gives what its users have.
    run([join(tree, "node_modules/.bin/bun"), "scripts/build.ts"], tree)
    // Moved there whole: another process may be building it too.
    renameSync(join(tree, "dist/ovl"), path)
  } finally {
    rmSync(tree, { recursive: true, force: true })
  }
  return { path }
}

/** The text of a release's compile.ts with that C library. Up to 0.4.0 it chose musl wherever musl was installed. */
export function withCLibrary(script: string, library: "glibc" | "musl"): string {
  return script.replace(/const musl = existsSync\(.*/, `const musl = ${library === "musl"}`)
}

/** Null when the history has the commit, which a shallow clone fetches first. */
function missingCommit(commit: string): string | null {
  const isThere = () => git(ROOT, "cat-file", "-e", `${commit}^{commit}`) !== null
  if (isThere()) return null
  git(ROOT, "fetch", "--quiet", "--depth=1", "origin", commit)
  return isThere() ? null : `the released commit ${commit.slice(0, 7)} is not in this history`
}

/** This checkout's packages if they include those that the released build was made with, else exactly those. */
function installPackages(tree: string): void {
  const here = lockedPackages(ROOT)
  const hasAll = [...lockedPackages(tree)].every(([path, version]) => here.get(path) === version)
  if (hasAll) {
    symlinkSync(join(ROOT, "node_modules"), join(tree, "node_modules"))
    return
  }
  const options = "--include=dev --include=optional --ignore-scripts --no-audit --no-fund --loglevel=error"
  run(["npm", "ci", ...options.split(" ")], tree)
  // This script of the package replaces a placeholder by Bun's executable.
  run(["node", "node_modules/bun/install.js"], tree)
}

/** Path and version of each package. The entry without a path is the project itself. */
function lockedPackages(root: string): Map<string, string> {
  const { packages } = JSON.parse(readFileSync(join(root, "package-lock.json"), "utf8")) as LockFile
  return new Map(Object.entries(packages).flatMap(([path, { version }]) => (path === "" ? [] : [[path, version]])))
}

function run([command = "", ...args]: string[], cwd: string): void {
  const done = spawnSync(command, args, { cwd, encoding: "utf8" })
  if (done.status === 0) return
  throw new Error(`released build: ${command} ${args.join(" ")}: ${done.error?.message ?? done.stderr}`)
}
