/** The apt and the rpm repository. The release folder is the root of both, so it holds each package once. */
import { mkdirSync, readdirSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { foldedField } from "../packaging/debian-package.ts"
import { PLATFORMS, run } from "../packaging/platforms.ts"
import type { SigningKey } from "./signing-key.ts"

export const PUBLIC_KEY_FILE = "ovl.asc"
const SUITE = "stable"
const COMPONENT = "main"

/** Writes `dists`, and `ovl.sources` for /etc/apt/sources.list.d. */
export function writeAptRepository(folder: string, url: string, key: SigningKey): void {
  const suite = join(folder, "dists", SUITE)
  const architectures: string[] = []
  for (const { debian } of Object.values(PLATFORMS)) {
    const deb = readdirSync(folder).find((name) => name.endsWith(`_${debian}.deb`))
    if (deb === undefined) continue
    architectures.push(debian)
    const directory = join(suite, COMPONENT, `binary-${debian}`)
    mkdirSync(directory, { recursive: true })
    // The index repeats the path that it is given. Object stores do not resolve the "./" that a directory would add.
    writeFileSync(join(directory, "Packages"), run("apt-ftparchive", ["packages", deb], {}, folder))
  }
  const fields = {
    Origin: "ovl",
    Label: "ovl",
    Suite: SUITE,
    Codename: SUITE,
    Components: COMPONENT,
    Architectures: architectures.join(" "),
  }
  const options = Object.entries(fields).flatMap(([name, value]) => [
    "-o",
    `APT::FTPArchive::Release::${name}=${value}`,
  ])
  writeFileSync(join(suite, "Release"), run("apt-ftparchive", ["release", ...options, suite]))
  key.signInline(join(suite, "Release"), join(suite, "InRelease"))
  writeFileSync(join(folder, "ovl.sources"), aptSource(url, key))
}

/** A key inside the source is trusted for this source alone. That needs apt 2.4, as in Ubuntu 22.04. */
function aptSource(url: string, key: SigningKey): string {
  return `Types: deb
URIs: ${url}
Suites: ${SUITE}
Components: ${COMPONENT}
Signed-By:
${foldedField(key.publicKey("armored").toString().trimEnd())}
`
}

/** Signs the rpms, and writes `repodata`, and `ovl.repo` for /etc/yum.repos.d. */
export function writeRpmRepository(folder: string, url: string, key: SigningKey): void {
  for (const name of readdirSync(folder)) if (name.endsWith(".rpm")) key.signRpm(join(folder, name))
  run("createrepo_c", ["--no-database", "--general-compress-type", "gz", folder])
  key.signDetached(join(folder, "repodata/repomd.xml"))
  writeFileSync(join(folder, "ovl.repo"), dnfSource(url))
}

function dnfSource(url: string): string {
  return `[ovl]
name=ovl
baseurl=${url}
enabled=1
gpgcheck=1
repo_gpgcheck=1
gpgkey=${url}/${PUBLIC_KEY_FILE}
`
}
