/** Reads and checks snapshot files. */
import { statSync } from "node:fs"
import { OvlError, SubjectError } from "../base/errors.ts"
import type { SnapshotInfo } from "../store/store.ts"
import { fileError } from "./io/read-input.ts"
import type { Io } from "./io/io.ts"
import { usageError } from "./usage-error.ts"

const WHAT = "snapshot"

/** The bytes of a file or, for `-`, of standard input. Errors: file_not_found, file_unreadable, terminal. */
export function snapshotSource(io: Pick<Io, "stdinIsTerminal">, file: string): Blob | ReadableStream<Uint8Array> {
  if (file === "-") {
    if (!io.stdinIsTerminal) return Bun.stdin.stream()
    throw usageError("terminal", "cannot read a snapshot from a terminal", "name a file, or pipe one in")
  }
  try {
    if (statSync(file).isDirectory()) throw Object.assign(new Error(), { code: "EISDIR" })
  } catch (thrown) {
    throw fileError(file, WHAT, thrown)
  }
  return Bun.file(file)
}

/** Checks format and checksum of the whole snapshot. Errors: snapshot_invalid (invalid), file_unreadable. */
export async function inspect(chunks: AsyncIterable<Uint8Array>, file: string): Promise<SnapshotInfo> {
  const { inspectSnapshot } = await import("../store/snapshot/check.ts")
  try {
    return await inspectSnapshot(chunks)
  } catch (thrown) {
    if (thrown instanceof OvlError) throw withFileName(thrown, file)
    // Only errors of the file system have a code.
    throw (thrown as NodeJS.ErrnoException).code === undefined ? thrown : fileError(file, WHAT, thrown)
  }
}

/** Adds the name of the file to the store's error. */
function withFileName(error: OvlError, file: string): OvlError {
  if (!(error instanceof SubjectError) || error.code !== "snapshot_invalid") return error
  return new OvlError("snapshot_invalid", `cannot use snapshot ${file}: ${error.why}`, { hint: error.hint })
}

/** JSON form of a snapshot's facts. */
export function snapshotDocument({ revision, time, keys, sessions, bytes }: SnapshotInfo): object {
  return { index: revision, time: new Date(time).toISOString(), keys, sessions, bytes }
}
