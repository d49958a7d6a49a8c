/** The platforms that packages are made for, and how each executable is built. */
import { spawnSync } from "node:child_process"
import { createHash } from "node:crypto"
import { existsSync, mkdirSync, readFileSync, renameSync, rmSync } from "node:fs"
import { join } from "node:path"
import { compile, ROOT } from "../compile.ts"
import { readLockfile } from "../lockfile.ts"

/** `x64` and `arm64` are Node's names, the others those of dpkg and rpm. */
export const PLATFORMS = {
  x64: { debian: "amd64", rpm: "x86_64", runtime: "@oven/bun-linux-x64", addon: "@lmdb/lmdb-linux-x64" },
  arm64: { debian: "arm64", rpm: "aarch64", runtime: "@oven/bun-linux-aarch64", addon: "@lmdb/lmdb-linux-arm64" },
} as const
export type PlatformName = keyof typeof PLATFORMS

/** Compiles the executable for another platform than this machine's. */
export async function crossCompile(
  name: PlatformName,
  outfile: string,
  constants: Record<string, string>,
): Promise<void> {
  const { runtime, addon } = PLATFORMS[name]
  await compile({
    entry: join(ROOT, "src/main.ts"),
    outfile,
    constants,
    platform: {
      target: `bun-linux-${name}`,
      runtime: join(fetchPackage(runtime), "bin/bun"),
      lmdbPackage: fetchPackage(addon),
    },
  })
}

/** The directory of a locked npm package that `npm ci` leaves out here, kept in `.cache/npm`. */
function fetchPackage(name: string): string {
  const { version, integrity } = readLockfile(ROOT).packages[`node_modules/${name}`] ?? {}
  if (version === undefined || integrity === undefined) throw new Error(`package-lock.json: ${name} has no digest`)
  const folder = join(ROOT, ".cache/npm", `${name.replace("/", "+")}-${version}`)
  if (existsSync(folder)) return join(folder, "package")
  const unpacking = `${folder}.${process.pid}`
  mkdirSync(unpacking, { recursive: true })
  try {
    npmPack(`${name}@${version}`, unpacking)
    const [archive] = new Bun.Glob("*.tgz").scanSync({ cwd: unpacking, absolute: true })
    const digest = createHash("sha512").update(readFileSync(archive!)).digest("base64")
    if (`sha512-${digest}` !== integrity)
      throw new Error(`${name}@${version}: not the package that package-lock.json names`)
    run("tar", ["-xzf", archive!, "-C", unpacking])
    rmSync(archive!)
    renameSync(unpacking, folder)
  } finally {
    rmSync(unpacking, { recursive: true, force: true })
  }
  return join(folder, "package")
}

/** Writes the archive of `spec` into `directory`. npm keeps the caller's settings, which name its registry and proxy. */
export function npmPack(spec: string, directory: string): void {
  run("npm", ["pack", "--silent", "--no-dry-run", "--pack-destination", directory, spec], process.env)
}

/**
 * Runs a program and returns its output. Throws with what it printed if it fails. The program gets PATH and `env` alone,
 * because TAR_OPTIONS, GZIP, DPKG_DEB_* and ~/.rpmmacros would change the packages.
 */
export function run(program: string, args: readonly string[], env: NodeJS.ProcessEnv = {}, cwd = ROOT): string {
  const options = { cwd, env: { PATH: process.env.PATH, HOME: "/nonexistent", ...env } }
  const done = spawnSync(program, args, { ...options, encoding: "utf8" })
  if (done.status === 0) return done.stdout
  throw new Error(`${program} ${args[0]}: ${done.error?.message ?? `${done.stdout}${done.stderr}`.trim()}`)
}
