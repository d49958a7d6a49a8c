/** The errors for a line that calls no command. They suggest a similar one. */
import { commandAt, commandsBelow } from "../all-commands.ts"
import { pathsOf } from "../command.ts"
import { isOption } from "../parse/tokens.ts"
import { nearest, usageError } from "../usage-error.ts"
import { DOCKER_COMMANDS, similarCommands } from "./similar-commands.ts"

/** Returns the error for an unknown command. `path` ends with the unknown word; `rest` has the words after it. */
export function unknownCommand(path: readonly string[], rest: readonly string[]): Error {
  const words = path.join(" ")
  const message = `${words}: unknown command`
  if (Object.hasOwn(DOCKER_COMMANDS, words)) return usageError("unknown_command", message, DOCKER_COMMANDS[words]!)
  const next = rest.find((word) => !isOption(word)) ?? ""
  const calls = similarCommands(path, next, (each) => commandAt(each) !== undefined)
  const suggestions = calls.length > 0 ? calls : nearestCall(path, next)
  const help = `\`${["ovl", ...path.slice(0, -1), "--help"].join(" ")}\` lists the commands`
  const hint =
    suggestions.length > 0 ? `did you mean ${suggestions.map((call) => `\`ovl ${call}\``).join(" or ")}?` : help
  return usageError("unknown_command", message, hint)
}

/** Corrects the misspelt word; if that gives a group, also the word after it. */
function nearestCall(path: readonly string[], next: string): string[] {
  const word = nearestWord(path.slice(0, -1), path.at(-1)!)
  if (word === undefined) return []
  const right = [...path.slice(0, -1), word]
  if (commandAt(right)) return [right.join(" ")]
  const verb = next === "" ? undefined : nearestWord(right, next)
  return [[...right, ...(verb === undefined ? [] : [verb])].join(" ")]
}

function nearestWord(known: readonly string[], typed: string): string | undefined {
  const words = commandsBelow(known).flatMap((command) => pathsOf(command).map((each) => each[known.length] ?? ""))
  return words.includes(typed) ? typed : nearest(typed, words)
}

export function commandMissing(path: readonly string[]): Error {
  const verbs = [...new Set(commandsBelow(path).map((command) => command.path[path.length]))].join(", ")
  return usageError("verb_missing", `${path.join(" ")}: a command is missing`, `choose one of ${verbs}`)
}
