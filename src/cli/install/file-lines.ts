/** The list of files that `install` and `uninstall` print, and their --root option. */
import { requireRoot } from "../preconditions.ts"
import type { BaseContext } from "../context.ts"
import { resolve } from "node:path"
import type { FileOutcome } from "./installed-files.ts"

/** The words that --dry-run prints for actions. The other actions change nothing and keep their word. */
const DRY_RUN_WORDS: Record<string, string> = {
  added: "would add",
  replaced: "would replace",
  removed: "would remove",
  stopped: "would stop",
}
const ACTION_COLUMNS = 10
const DRY_RUN_COLUMNS = 13

/** A line for each file: `kept       /etc/ovl/config.yaml  (it is yours)`. */
export function fileLines(files: readonly FileOutcome<string>[], dryRun: boolean): string {
  const width = dryRun ? DRY_RUN_COLUMNS : ACTION_COLUMNS
  return files
    .map(({ path, action, why }) => {
      const word = dryRun ? (DRY_RUN_WORDS[action] ?? action) : action
      return `${word.padEnd(width)} ${path}${why === null ? "" : `  (${why})`}\n`
    })
    .join("")
}

/**
 * Reads --root and --dry-run, and checks that the caller may change this host's files. `purpose` says what needs root.
 * Errors: not_root, lab_inside.
 */
export async function placesOf(
  { options, io }: BaseContext & { options: { "dry-run": boolean; root: string | undefined } },
  command: string,
  purpose: string,
) {
  const directory = resolve(io.cwd(), options.root ?? "/")
  // The root is an absolute path without a trailing slash, so it is empty for this host.
  const root = directory === "/" ? "" : directory
  const dryRun = options["dry-run"]
  if (root === "" && !dryRun) {
    requireRoot(io, command, purpose)
    const { refuseOnLabHost } = await import("../../lab/lock.ts")
    refuseOnLabHost(command, "it shares the machine's file system")
  }
  return { root, dryRun }
}
