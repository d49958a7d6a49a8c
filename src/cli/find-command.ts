/** Finds the command that a line calls, and loads no other one: only the error for a wrong line needs them all. */
import { type Command, pathsOf } from "./command.ts"
import { COMMAND_TABLE, loadCommands, loadCommand } from "./command-table.ts"
import type { GivenOption } from "./option.ts"
import { takeGlobalOptions } from "./parse/split-line.ts"
import { isOption } from "./parse/tokens.ts"

export type Found =
  | { type: "help"; path: readonly string[] }
  | { type: "command"; command: Command; before: ReadonlyMap<string, GivenOption>; rest: readonly string[] }

/** Finds the command or the help page that `argv` calls. Errors: unknown_command, verb_missing, unknown_option. */
export async function findCommand(argv: readonly string[]): Promise<Found> {
  const before = new Map<string, GivenOption>()
  let path: string[] = []
  let rest = argv
  while (rest.length > 0) {
    const word = rest[0]!
    if (word !== "--" && isOption(word)) {
      rest = await takeGlobalOptions(before, rest)
      continue
    }
    rest = rest.slice(1)
    if (path.length === 0 && word === "help") return helpFor(rest)
    path.push(word)
    const command = await commandOrGroup(path, rest)
    if (command) return { type: "command", command, before, rest }
    path = wordsOf(path)
  }
  if (before.has("help")) return { type: "help", path }
  if (path.length > 0) throw (await import("./help/unknown-command.ts")).commandMissing(path)
  // Like docker and consul, `-v` alone prints the version.
  if (!before.has("version") && !before.has("verbose")) return { type: "help", path }
  return { type: "command", command: await loadCommand("version"), before, rest: [] }
}

/** `ovl help network create` is the same as `ovl network create --help`. */
async function helpFor(words: readonly string[]): Promise<Found> {
  const path = words.filter((word) => !isOption(word))
  const command = path.length > 0 ? await commandOrGroup(path, []) : null
  return command
    ? { type: "command", command, before: new Map(), rest: ["--help"] }
    : { type: "help", path: wordsOf(path) }
}

/** The command with this path or alias; null for a group. `rest` is for the suggestion. Errors: unknown_command. */
async function commandOrGroup(path: readonly string[], rest: readonly string[]): Promise<Command | null> {
  const name = path.join(" ")
  if (Object.hasOwn(COMMAND_TABLE, name)) return loadCommand(name)
  if (Object.keys(COMMAND_TABLE).some((each) => each.startsWith(`${name} `))) return null
  const siblings = await loadCommands((word) => word === wordsOf(path)[0])
  const command = siblings.find((sibling) => pathsOf(sibling).some((alias) => alias.join(" ") === name))
  if (command) return command
  throw (await import("./help/unknown-command.ts")).unknownCommand(path, rest)
}

/**
 * Splits the path at spaces. One argument may hold several words of a command's name, because zsh does not split a
 * variable.
 */
function wordsOf(path: readonly string[]): string[] {
  return path.flatMap((each) => each.split(" "))
}
