/** Creates a data directory with only the store's files of a disk image. */
import { mkdirSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { STORE_FILES, type StoreFile } from "./journal.ts"

export type StoreFiles = Record<StoreFile, Uint8Array>

export function eachFile<T>(make: (file: StoreFile) => T): Record<StoreFile, T> {
  return { "data.mdb": make("data.mdb"), wal: make("wal") }
}

export function writeDataDirectory(dir: string, files: StoreFiles): void {
  const store = join(dir, "store")
  mkdirSync(store, { recursive: true, mode: 0o700 })
  for (const file of STORE_FILES) writeFileSync(join(store, file), files[file], { mode: 0o600 })
}
