/** The disk from which cloud-init's data source NoCloud reads. The image allows no other data source. */
import { mkdirSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { run } from "../support/host.ts"

export interface Seed {
  hostName: string
  userData: string
}

/** The image has neither locales nor sshd, so cloud-init must skip both. It warns of these values, but obeys. */
const VENDOR_DATA = "#cloud-config\nlocale: false\nssh_genkeytypes: []\n"

export function writeSeedDisk(path: string, { hostName, userData }: Seed): void {
  const files = `${path}.files`
  mkdirSync(files, { recursive: true })
  writeFileSync(join(files, "meta-data"), `instance-id: ${hostName}\nlocal-hostname: ${hostName}\n`)
  writeFileSync(join(files, "user-data"), userData)
  writeFileSync(join(files, "vendor-data"), VENDOR_DATA)
  run(["genisoimage", "-quiet", "-output", path, "-volid", "cidata", "-joliet", "-rock", files])
}
