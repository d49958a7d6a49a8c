/** The Debian package. Its maintainer scripts are in `debian/`. */
import { readFileSync } from "node:fs"
import { join } from "node:path"
import { gzipSync } from "node:zlib"
import { SCRIPTS, type Shell } from "../../src/cli/completion/scripts.ts"
import { type Notice, noticesText } from "../../src/cli/notices.ts"
import {
  linkText,
  networkdText,
  networkManagerText,
  PACKAGE_HEAD,
  UNIT_NAME,
  unitText,
} from "../../src/cli/install/unit-files.ts"
import { ROOT } from "../compile.ts"
import { NOTICES_FILE } from "../notices/notices.ts"
import { standardText } from "../notices/npm-packages.ts"
import { manPages } from "./man-pages.ts"
import { PLATFORMS, run } from "./platforms.ts"
import type { Release } from "./release.ts"
import { Staging } from "./staging.ts"

const MAINTAINER = "The ovl developers <ovl@localhost>"
const PROGRAM = "/usr/bin/ovl"

/** The places where the shells look for completions of packages. */
const COMPLETIONS: Record<Shell, string> = {
  bash: "usr/share/bash-completion/completions/ovl",
  zsh: "usr/share/zsh/vendor-completions/_ovl",
  fish: "usr/share/fish/vendor_completions.d/ovl.fish",
}

/** Writes `ovl_VERSION_ARCH.deb` into `directory` and returns its name. */
export function debianPackage(release: Release, directory: string): string {
  const { version, platform, epoch, program } = release
  const staging = new Staging(epoch, directory)
  try {
    staging.copyProgram(PROGRAM, program)
    writeSystemFiles(staging)
    writeDocumentation(staging, release)
    const sizes = run("du", ["-sk", "--apparent-size", staging.root])
    staging.write("DEBIAN/control", control(version, PLATFORMS[platform].debian, Number.parseInt(sizes, 10)))
    for (const name of ["postinst", "prerm", "postrm"])
      staging.write(`DEBIAN/${name}`, readFileSync(join(import.meta.dir, "debian", name)), 0o755)
    if (platform === "x64") staging.write("DEBIAN/preinst", readFileSync(join(ROOT, "scripts/check-cpu.sh")), 0o755)
    staging.setTimes()
    const file = `ovl_${version}_${PLATFORMS[platform].debian}.deb`
    // zstd takes seconds where xz takes minutes, for a tenth more; every system that ovl runs on can read it.
    const flags = ["--root-owner-group", "-Zzstd", "--build", staging.root, join(directory, file)]
    run("dpkg-deb", flags, { SOURCE_DATE_EPOCH: String(epoch) })
    return file
  } finally {
    staging.remove()
  }
}

function control(version: string, architecture: string, installedKilobytes: number): string {
  return `Package: ovl
Version: ${version}
Architecture: ${architecture}
Maintainer: ${MAINTAINER}
Installed-Size: ${installedKilobytes}
Depends: libc6 (>= 2.34), libstdc++6 (>= 11), iptables
Recommends: iproute2
Suggests: wireguard-go
Section: net
Priority: optional
Description: overlay networks between Linux hosts
 Isolated layer-2 networks over VXLAN for namespaces, containers and processes,
 with names, published ports and a replicated key-value store.
 .
 Installing starts nothing: "ovl install serve" starts the first server of a
 cluster, "ovl install join" a further node.
`
}

function writeSystemFiles(staging: Staging): void {
  staging.write(`usr/lib/systemd/system/${UNIT_NAME}`, unitText(PROGRAM, ["serve"], PACKAGE_HEAD))
  staging.write("usr/lib/systemd/network/05-ovl.network", networkdText(PACKAGE_HEAD))
  staging.write("usr/lib/systemd/network/05-ovl.link", linkText(PACKAGE_HEAD))
  staging.write("usr/lib/NetworkManager/conf.d/ovl.conf", networkManagerText(PACKAGE_HEAD))
  for (const [shell, path] of Object.entries(COMPLETIONS)) staging.write(path, SCRIPTS[shell as Shell])
}

function writeDocumentation(staging: Staging, { version, epoch, notices }: Release): void {
  const date = new Date(epoch * 1000)
  for (const [name, text] of manPages(version, date.toISOString().slice(0, 10)))
    staging.write(`usr/share/man/man1/${name}.gz`, gzipSync(text))
  const doc = "usr/share/doc/ovl"
  staging.write(`${doc}/changelog.gz`, gzipSync(readFileSync(join(ROOT, "CHANGELOG.md"))))
  const stamp = date.toUTCString().replace("GMT", "+0000")
  const entry = `ovl (${version}) unstable; urgency=medium\n\n  * See changelog.gz.\n\n -- ${MAINTAINER}  ${stamp}\n`
  staging.write(`${doc}/changelog.Debian.gz`, gzipSync(entry))
  staging.write(`${doc}/${NOTICES_FILE}`, noticesText(notices))
  staging.write(`${doc}/copyright`, copyright(notices))
}

/** Debian Policy 12.5: all notices verbatim, but a reference in place of each text that every system has. */
function copyright(notices: readonly Notice[]): string {
  const common = {
    "Apache-2.0": readFileSync(join(ROOT, "LICENSE"), "utf8"),
    "LGPL-2": standardText("LGPL-2"),
    "LGPL-2.1": standardText("LGPL-2.1"),
  }
  let text = noticesText(notices)
  for (const [name, full] of Object.entries(common))
    text = text.replaceAll(full.trimEnd(), `On Debian systems, the licence is in /usr/share/common-licenses/${name}.`)
  return `ovl is Copyright The ovl developers, and licensed under the Apache License, Version 2.0.\n\n${text}`
}
