/** The disk with what a user would download: package and executable of this build, and of the last release. */
import { copyFileSync, mkdirSync, readFileSync, rmSync } from "node:fs"
import { join } from "node:path"
import { LAST_RELEASE } from "../compat/released.ts"
import { debianPackage } from "../../scripts/packaging/debian-package.ts"
import { run } from "../support/host.ts"
import { cachedDirectory, dropOutdated } from "./cache.ts"
import { requireRelease } from "../support/harness.ts"

/** Constant, because a saved machine does not notice another size. */
const DISK_SIZE = "1G"

/** `id` changes with the executable and with the last release. */
export function packageMedia(program: string): { id: string; disk: string } {
  const id = Bun.hash(readFileSync(program), Bun.hash(LAST_RELEASE)).toString(16)
  dropOutdated("media", id)
  const directory = cachedDirectory(`media-${id}`, (into) => {
    const released = requireRelease(LAST_RELEASE)
    const files = join(into, "files")
    addRelease(program, files)
    addRelease(released, join(files, "released"))
    run(["mkfs.ext4", "-q", "-O", "^has_journal", "-d", files, join(into, "disk.raw"), DISK_SIZE])
    rmSync(files, { recursive: true })
  })
  return { id, disk: join(directory, "disk.raw") }
}

function addRelease(program: string, directory: string): void {
  const { version } = JSON.parse(run([program, "version", "--json"]))
  mkdirSync(directory)
  // These packages never leave the test machines.
  debianPackage({ version, platform: "x64", program, epoch: Math.floor(Date.now() / 1_000), notices: [] }, directory)
  copyFileSync(program, join(directory, "ovl"))
}
