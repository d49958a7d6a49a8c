/**
 * `make dist`: a deb, an rpm and a tarball for x64 and arm64, a package for npm and an SBOM. Those for this machine are in
 * `dist`, the others in a folder below it, so that `apt install ./ovl_*.deb` finds one.
 *
 *   bun scripts/dist.ts [--only x64|arm64] [--program FILE --version VERSION] [--to DIRECTORY]
 *
 * `--program` packs an existing executable for this machine, such as a former release, with the notices of this tree.
 */
import { mkdirSync, readdirSync, readFileSync, rmSync, statSync } from "node:fs"
import { join, relative, resolve } from "node:path"
import { parseArgs } from "node:util"
import { ROOT } from "./compile.ts"
import { programConstants } from "./constants.ts"
import { commitTime, currentCommit } from "./git.ts"
import { allNotices } from "./notices/notices.ts"
import { npmPackage, tarball } from "./packaging/archives.ts"
import { CHECKSUMS_FILE, writeChecksums } from "./packaging/checksums.ts"
import { debianPackage } from "./packaging/debian-package.ts"
import { crossCompile, type PlatformName, PLATFORMS } from "./packaging/platforms.ts"
import type { Release } from "./packaging/release.ts"
import { rpmPackage } from "./packaging/rpm-package.ts"
import { sbom } from "./packaging/sbom.ts"
import { giveToTreeOwner } from "./tree-owner.ts"

const PACKAGE = /^ovl[-_].*\.(deb|rpm|tar\.gz|tgz|cdx\.json)$/
const HOST_PLATFORM = process.arch as PlatformName

/** SOURCE_DATE_EPOCH, or the time of the commit; without a repository, that of package.json. */
function sourceEpoch(): number {
  const fromEnvironment = process.env.SOURCE_DATE_EPOCH
  if (fromEnvironment !== undefined) return Number(fromEnvironment)
  return commitTime(ROOT) ?? Math.floor(statSync(join(ROOT, "package.json")).mtimeMs / 1000)
}

/** Packs one platform and returns the paths of its files. */
function packages(release: Release, directory: string): string[] {
  mkdirSync(directory, { recursive: true })
  for (const name of readdirSync(directory)) if (PACKAGE.test(name)) rmSync(join(directory, name))
  const packagers = [debianPackage, tarball]
  if (Bun.which("rpmbuild") !== null) packagers.push(rpmPackage)
  else console.error(`dist: no rpm for ${release.platform}: rpmbuild is missing\nhint: sudo sh scripts/install.sh dist`)
  // `npm install -g ./ovl-*.tgz` must find one file, and npm cannot choose by platform within a package.
  if (release.platform === HOST_PLATFORM) packagers.push(npmPackage)
  return packagers.map((make) => {
    const path = join(directory, make(release, directory))
    console.log(`${relative(ROOT, path)}, ${Math.round(statSync(path).size / 1e6)} MB`)
    return path
  })
}

const { values } = parseArgs({
  options: {
    only: { type: "string" },
    program: { type: "string" },
    version: { type: "string" },
    to: { type: "string" },
  },
})
const target = resolve(values.to ?? join(ROOT, "dist"))
const version = values.version ?? (JSON.parse(readFileSync(join(ROOT, "package.json"), "utf8")).version as string)
const epoch = sourceEpoch()
const wanted = (Object.keys(PLATFORMS) as PlatformName[]).filter(
  (name) => (values.only ?? name) === name && (values.program === undefined || name === HOST_PLATFORM),
)
if (wanted.length === 0) {
  console.error(`dist: --only: "${values.only}" is not one of: ${Object.keys(PLATFORMS).join(", ")}`)
  process.exit(1)
}

// The directories of a package keep the modes that they are created with.
process.umask(0o022)
const notices = await allNotices(version)
const written: string[] = []
for (const platform of wanted) {
  const directory = platform === HOST_PLATFORM ? target : join(target, platform)
  const program = values.program ?? join(platform === HOST_PLATFORM ? join(ROOT, "dist") : directory, "ovl")
  if (platform !== HOST_PLATFORM) {
    mkdirSync(directory, { recursive: true })
    await crossCompile(platform, program, await programConstants(version, currentCommit(ROOT), notices))
    console.log(`${relative(ROOT, program)} is cross-compiled, and has not been run here`)
  }
  written.push(...packages({ version, platform, program, epoch, notices }, directory))
}
written.push(join(target, sbom({ version, epoch, notices }, target)))
writeChecksums(target, written)
giveToTreeOwner(ROOT, [...written, join(target, CHECKSUMS_FILE)])
