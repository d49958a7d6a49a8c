/** Turns the files of `make dist` into a folder that a static web server serves. */
import { chmodSync, constants, copyFileSync, readdirSync, readFileSync, writeFileSync } from "node:fs"
import { basename, join } from "node:path"
import { CHECKSUMS_FILE, verifiedFiles, writeChecksums } from "../packaging/checksums.ts"
import { CHECK_CPU, CHECK_UPGRADE } from "../packaging/contents.ts"
import { SBOM_SUFFIX } from "../packaging/sbom.ts"
import { PUBLIC_KEY_FILE, writeAptRepository, writeRpmRepository } from "./repositories.ts"
import type { SigningKey } from "./signing-key.ts"

export interface Packages {
  version: string
  paths: string[]
}

/** Returns the files that `make dist` wrote to `directory`. Throws if one was changed, or a kind is missing. */
export function readPackages(directory: string): Packages {
  const paths = verifiedFiles(directory)
  for (const suffix of [".deb", ".rpm", ".tar.gz", SBOM_SUFFIX])
    if (!paths.some((path) => path.endsWith(suffix)))
      throw new Error(`${directory} has no file *${suffix}\nhint: make dist`)
  const sbom = JSON.parse(readFileSync(paths.find((path) => path.endsWith(SBOM_SUFFIX))!, "utf8"))
  return { version: sbom.metadata.component.version, paths }
}

/** `folder` must be empty. `url` must need no quoting in a shell, and has no slash at its end. */
export function writeReleaseFolder(folder: string, { version, paths }: Packages, url: string, key: SigningKey): void {
  for (const path of paths) {
    const copy = join(folder, basename(path))
    copyFileSync(path, copy, constants.COPYFILE_FICLONE)
    chmodSync(copy, 0o644)
  }
  writeFileSync(join(folder, PUBLIC_KEY_FILE), key.publicKey("armored"))
  writeFileSync(join(folder, "install.sh"), installScript(version, url, key))
  writeAptRepository(folder, url, key)
  writeRpmRepository(folder, url, key)

  // The checksums come last, because signing changes the rpms. The repositories' folders have signatures of their own.
  const files = readdirSync(folder, { withFileTypes: true }).filter((entry) => entry.isFile())
  writeChecksums(folder, files.map(({ name }) => join(folder, name)).sort())
  key.signDetached(join(folder, CHECKSUMS_FILE))
}

function installScript(version: string, url: string, key: SigningKey): string {
  const keyLines = key
    .publicKey("binary")
    .toString("base64")
    .match(/.{1,76}/g)!
  const values: Record<string, string> = {
    URL: url,
    VERSION: version,
    FINGERPRINT: key.fingerprint,
    KEY: keyLines.join("\n"),
    CHECK_UPGRADE,
    CHECK_CPU: readFileSync(CHECK_CPU, "utf8")
      .replace("#!/bin/sh\n", "")
      .trimEnd()
      .replace(/^(?=.)/gm, "  "),
  }
  const template = readFileSync(join(import.meta.dir, "install-template.sh"), "utf8")
  // Without a final newline, the closing brace is the last byte, and so every shorter download is incomplete.
  return template.replace(/#([A-Z_]+)#/g, (_, name: string) => values[name]!).trimEnd()
}
