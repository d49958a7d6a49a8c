/** The ways in which a state file can be damaged, for tests that try all of them. */
import { mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs"
import { join } from "node:path"

function replaceBy(create: (path: string) => void): (path: string) => void {
  return (path) => {
    rmSync(path)
    create(path)
  }
}

/** Each takes the path of an intact file. */
export const DAMAGES: Record<string, (path: string) => void> = {
  truncated: (path) => writeFileSync(path, readFileSync(path).subarray(0, -3)),
  empty: (path) => writeFileSync(path, ""),
  zeroed: (path) => writeFileSync(path, readFileSync(path).fill(0)),
  null: (path) => writeFileSync(path, "null"),
  reshaped: (path) => writeFileSync(path, '{"other":1}'),
  // Root reads a file of any mode.
  unreadable: replaceBy((path) => symlinkSync(path, path)),
  dangling: replaceBy((path) => symlinkSync(`${path}.nowhere`, path)),
  directory: replaceBy((path) => mkdirSync(join(path, "inside"), { recursive: true })),
}

/** The command in backquotes with which the hint of `state_file_damaged` ends the report. */
export function removalIn(hint: string): string {
  return /`(rm [^`]+)`/.exec(hint)![1]!
}
