/** Writes the files in which a supervisor reports on its command. `record.ts` reads them; it loads zod, and this file does not. */
import { renameSync } from "node:fs"
import { dirname, join } from "node:path"
import { tryOr } from "../../base/errors.ts"
import { rewriteInPlace, writeFileAtomic } from "../../linux/files/atomic-files.ts"
import { makeRoom } from "./log-budget.ts"
import type { CommandExit, CommandState } from "./record.ts"

const STATE_FILE = "command.json"

export function writeExit(dir: string, exit: CommandExit): void {
  report(dir, "exit.json", JSON.stringify(exit))
}

export function writeCommandState(dir: string, state: CommandState): void {
  report(dir, STATE_FILE, JSON.stringify(state))
}

/** Never throws, so that the supervisor outlives a full disk. There the text takes the block of the state file. */
function report(dir: string, name: string, text: string): void {
  const path = join(dir, name)
  const stateFile = join(dir, STATE_FILE)
  makeRoom(dirname(dir))
  try {
    writeFileAtomic(path, text, 0o600)
  } catch {
    tryOr(null, () => {
      rewriteInPlace(stateFile, text, 0o600)
      renameSync(stateFile, path)
    })
  }
}
