/** Writes the files in which a supervisor reports on its command. `record.ts` reads them; it loads zod, and this file does not. */
import { join } from "node:path"
import { writeFileAtomic } from "../host/atomic-files.ts"
import type { CommandExit, CommandState } from "./record.ts"

export function writeExit(dir: string, exit: CommandExit): void {
  writeFileAtomic(join(dir, "exit.json"), JSON.stringify(exit), 0o600)
}

export function writeCommandState(dir: string, state: CommandState): void {
  writeFileAtomic(join(dir, "command.json"), JSON.stringify(state), 0o600)
}
