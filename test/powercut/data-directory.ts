/** Creates a data directory with only the store file of a disk image. */
import { mkdirSync, writeFileSync } from "node:fs"
import { join } from "node:path"

export function writeDataDirectory(dir: string, file: Uint8Array): void {
  const store = join(dir, "store")
  mkdirSync(store, { recursive: true, mode: 0o700 })
  writeFileSync(join(store, "data.mdb"), file, { mode: 0o600 })
}
