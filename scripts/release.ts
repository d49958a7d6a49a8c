/**
 * `make release`: one folder for a static web server, with the packages, signed checksums, an SBOM, an apt and an rpm
 * repository, and install.sh. docs/development/publishing.md describes the variables.
 *
 *   bun scripts/release.ts [--only x64|arm64 | --from DIRECTORY] [--to DIRECTORY]
 *
 * `--from` takes the files of an earlier `make dist` instead of building them.
 */
import { spawnSync } from "node:child_process"
import { existsSync, mkdirSync, readdirSync, renameSync, rmSync } from "node:fs"
import { dirname, join, resolve } from "node:path"
import { parseArgs } from "node:util"
import { version } from "../package.json"
import { ROOT } from "./compile.ts"
import { git } from "./git.ts"
import { Staging } from "./packaging/staging.ts"
import { checkVersion, readParameters } from "./publishing/parameters.ts"
import { readPackages, writeReleaseFolder } from "./publishing/release-folder.ts"
import { SigningKey } from "./publishing/signing-key.ts"
import { giveToTreeOwner } from "./tree-owner.ts"

const DIST = join(ROOT, "dist")
const DEFAULT_TARGET = join(DIST, "release")
const TOOLS = ["gpg", "apt-ftparchive", "createrepo_c", "rpmsign"]

function runScript(name: string, args: readonly string[]): void {
  const { RELEASE_SECRET_KEY: _secret, ...env } = process.env
  const { status } = spawnSync(process.execPath, [join(import.meta.dir, name), ...args], { env, stdio: "inherit" })
  if (status !== 0) throw new Error(`scripts/${name} failed`)
}

function buildPackages(only: string | undefined): void {
  if (git(ROOT, "status", "--porcelain"))
    console.error("release: warning: the tree has uncommitted changes, so its commit may not reproduce these packages")
  runScript("build.ts", [])
  runScript("dist.ts", only === undefined ? [] : ["--only", only])
}

/** Replaces `target` with what `write` puts into a new folder. If `write` throws, `target` stays as it was. */
function replaceFolder(target: string, write: (folder: string) => void): void {
  // A web server reads the files as another user.
  process.umask(0o022)
  mkdirSync(dirname(target), { recursive: true })
  const staging = new Staging(0, dirname(target))
  try {
    write(staging.root)
    rmSync(target, { recursive: true, force: true })
    renameSync(staging.root, target)
  } finally {
    staging.remove()
  }
  giveToTreeOwner(ROOT, [target, ...new Bun.Glob("**").scanSync({ cwd: target, absolute: true, onlyFiles: false })])
}

function main(): void {
  const options = { only: { type: "string" }, from: { type: "string" }, to: { type: "string" } } as const
  const { only, from, to } = parseArgs({ options }).values
  const { url, keyName, secretKey, tag } = readParameters(process.env)
  if (only !== undefined && from !== undefined) throw new Error("--only and --from exclude each other")
  const target = resolve(to ?? DEFAULT_TARGET)
  if (target !== DEFAULT_TARGET && existsSync(target) && readdirSync(target).length > 0)
    throw new Error(`--to: ${target} is not empty`)
  const missing = TOOLS.filter((tool) => Bun.which(tool) === null)
  if (missing.length > 0) throw new Error(`missing: ${missing.join(", ")}\nhint: sudo sh scripts/install.sh release`)

  using key = new SigningKey(keyName, secretKey)
  if (from === undefined) {
    checkVersion(version, tag)
    buildPackages(only)
  }
  const packages = readPackages(resolve(from ?? DIST))
  checkVersion(packages.version, tag)
  replaceFolder(target, (folder) => writeReleaseFolder(folder, packages, url, key))
  console.log(`release: ${target} has ovl ${packages.version}, signed by the key ${key.fingerprint}`)
  console.log(`next: serve that folder at ${url}, and run on a host: curl -fsSL ${url}/install.sh | sh`)
}

// Ctrl-C ends the program that runs at that moment. This process outlives it, to remove its copy of the secret key.
process.on("SIGINT", () => process.exit(1))

try {
  main()
} catch (error) {
  console.error(`release: ${error instanceof Error ? error.message : error}`)
  process.exit(1)
}
