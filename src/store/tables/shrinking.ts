/**
 * Makes the data file smaller. LMDB reuses free pages but never returns them, so the rows are copied to a new file,
 * which then replaces the old one by a rename. Both files have the same rows, so a crash may leave either.
 */
import { mkdirSync, renameSync, rmSync } from "node:fs"
import { join } from "node:path"
import type { DiskUse } from "./disk-room.ts"
import { LmdbFile, withoutStackTrace } from "./lmdb-file.ts"
import { type Database, FIRST_KEY, LmdbTable, type Pinned } from "./lmdb-tables.ts"
import { createLmdbFiles, LMDB_FILES } from "./store-directory.ts"
import type { Row } from "./tables.ts"

/** The file is shrunk when two thirds of it are free, and that is at least this much or this share of the disk. */
const GAIN_MIN_BYTES = 67_108_864
const GAIN_MIN_SHARE = 1 / 8
/** The most rows that one transaction copies, and their largest total size. */
const SLICE_ROWS = 2_048
const SLICE_BYTES = 4_194_304

export function isWorthShrinking({ diskBytes, fileBytes, reusableBytes }: DiskUse): boolean {
  const gainMin = Math.min(GAIN_MIN_BYTES, diskBytes * GAIN_MIN_SHARE || GAIN_MIN_BYTES)
  return reusableBytes >= gainMin && 3 * reusableBytes >= 2 * fileBytes
}

/** Returns the free space that the copy needs, including the pages that its own transactions free. */
export function spaceForCopy({ fileBytes, reusableBytes }: DiskUse): number {
  return 1.25 * (fileBytes - reusableBytes) + 1_048_576
}

/** Removes what an interrupted copy has left in the store's directory. */
export function removeCopy(storePath: string): void {
  rmSync(copyDirectory(storePath), { recursive: true, force: true })
}

/**
 * Copies all rows that `pinned` sees, and renames the copy to the data file. Nothing may be committed meanwhile.
 * `check` is called after each slice and throws to give up; after any error the data file is as it was. The caller must
 * sync the directory before its next commit.
 */
export async function replaceByCopy(
  storePath: string,
  source: { file: LmdbFile; pinned: Pinned },
  check: () => void,
  onReplaced: (copy: LmdbFile) => void,
): Promise<void> {
  const directory = copyDirectory(storePath)
  let copy: LmdbFile | undefined
  try {
    mkdirSync(directory, { mode: 0o700 })
    createLmdbFiles(directory)
    copy = new LmdbFile(join(directory, "data.mdb"), false)
    await copyRows(source.file, source.pinned, copy, check)
    // The lock file is renamed first: it means nothing to the next start, whereas the data file's rename is decisive.
    for (const name of LMDB_FILES) renameSync(join(directory, name), join(storePath, name))
  } catch (thrown) {
    await copy?.root.close()
    removeCopy(storePath)
    throw thrown
  }
  onReplaced(copy)
  removeCopy(storePath)
}

async function copyRows(from: LmdbFile, pinned: Pinned, to: LmdbFile, check: () => void): Promise<void> {
  const targets = to.generations.all()
  for (const [at, database] of from.generations.all().entries()) {
    const table = new LmdbTable(targets[at]!)
    let copied = 0
    for (let rows = sliceOf(database, pinned, FIRST_KEY); rows.length > 0;) {
      const slice = rows
      await withoutStackTrace(() =>
        to.root.childTransaction(() => {
          for (const { key, value } of slice) table.put(key, value)
        }),
      )
      check()
      copied += rows.length
      rows = sliceOf(database, pinned, rows.at(-1)!.key, true)
    }
    to.root.resetReadTxn()
    const counts = [database, targets[at]!].map((each) => each.getStats().entryCount)
    if (counts.some((count) => count !== copied)) throw new Error(`copied ${copied} rows, expected ${counts}`)
  }
}

function sliceOf(database: Database, transaction: Pinned, start: string, exclusiveStart = false): Row[] {
  const rows: Row[] = []
  let bytes = 0
  for (const { key, value } of database.getRange({ start, exclusiveStart, limit: SLICE_ROWS, transaction })) {
    rows.push({ key, value })
    bytes += value.length
    if (bytes >= SLICE_BYTES) break
  }
  return rows
}

function copyDirectory(storePath: string): string {
  return join(storePath, "shrinking")
}
