/** The tarball for any distribution, and the package for npm. */
import { readFileSync } from "node:fs"
import { join } from "node:path"
import { SCRIPTS } from "../../src/cli/completion/scripts.ts"
import { noticesText } from "../../src/cli/notices.ts"
import { ROOT } from "../compile.ts"
import { NOTICES_FILE } from "../notices/notices.ts"
import { writeManual } from "./contents.ts"
import { manPages } from "./man-pages.ts"
import { npmPack, run } from "./platforms.ts"
import type { Release } from "./release.ts"
import { Staging } from "./staging.ts"

const CHECK_CPU = "check-cpu.sh"

/** Writes `ovl-VERSION-linux-ARCH.tar.gz` into `directory` and returns its name. */
export function tarball({ version, platform, program, epoch, notices }: Release, directory: string): string {
  const staging = new Staging(epoch, directory)
  const folder = `ovl-${version}-linux-${platform}`
  try {
    staging.copyProgram(`${folder}/ovl`, program)
    staging.write(`${folder}/LICENSE`, readFileSync(join(ROOT, "LICENSE")))
    staging.write(`${folder}/${NOTICES_FILE}`, noticesText(notices))
    if (platform === "x64") staging.copyProgram(`${folder}/${CHECK_CPU}`, join(ROOT, "scripts", CHECK_CPU))
    for (const [shell, text] of Object.entries(SCRIPTS)) staging.write(`${folder}/completions/ovl.${shell}`, text)
    for (const [name, text] of manPages(version, new Date(epoch * 1000).toISOString().slice(0, 10)))
      staging.write(`${folder}/man/man1/${name}`, text)
    writeManual(staging, folder)
    staging.setTimes()
    const file = `${folder}.tar.gz`
    const owner = ["--owner=0", "--group=0", "--numeric-owner"]
    run("tar", ["-C", staging.root, "--sort=name", ...owner, "-I", "gzip -n", "-cf", join(directory, file), folder])
    return file
  } finally {
    staging.remove()
  }
}

/** Writes `ovl-VERSION.tgz` into `directory` and returns its name. The package has no dependencies; its one script checks the processor. */
export function npmPackage({ version, platform, program, epoch, notices }: Release, directory: string): string {
  const staging = new Staging(epoch, directory)
  try {
    const { name, description, license, bin, files, os } = JSON.parse(readFileSync(join(ROOT, "package.json"), "utf8"))
    const scripts = { preinstall: `sh ${CHECK_CPU}` }
    const manifest = {
      name,
      version,
      description,
      license,
      bin,
      files: [...files, CHECK_CPU],
      scripts,
      os,
      cpu: [platform],
    }
    staging.write("package.json", `${JSON.stringify(manifest, null, 2)}\n`)
    staging.write("LICENSE", readFileSync(join(ROOT, "LICENSE")))
    staging.write(`dist/${NOTICES_FILE}`, noticesText(notices))
    staging.copyProgram(CHECK_CPU, join(ROOT, "scripts", CHECK_CPU))
    staging.copyProgram(bin.ovl, program)
    writeManual(staging, ".")
    npmPack(staging.root, directory)
    return `${name}-${version}.tgz`
  } finally {
    staging.remove()
  }
}
