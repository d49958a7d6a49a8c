import { type Command, pathsOf } from "./command.ts"
import { loadCommands } from "./command-table.ts"

/** All commands, in the order of help. Importing this file loads them. */
export const COMMANDS: readonly Command[] = await loadCommands()

/** The command with this path or alias. */
export function commandAt(path: readonly string[]): Command | undefined {
  return COMMANDS.find((command) => pathsOf(command).some((each) => each.join(" ") === path.join(" ")))
}

/** The commands whose path begins with these words. */
export function commandsBelow(path: readonly string[]): Command[] {
  return COMMANDS.filter((command) => pathsOf(command).some((each) => path.every((word, at) => each[at] === word)))
}
