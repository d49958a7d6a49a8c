/**
 * Finds the command that a line calls, by the longest path. For an unknown word the error suggests a similar command.
 */
import type { Command } from "./command.ts"
import { COMMANDS } from "./all-commands.ts"
import { GLOBAL_OPTIONS } from "./global-options.ts"
import { similarCommands } from "./help/similar-commands.ts"
import type { GivenOption } from "./option.ts"
import { isOption, takeOption } from "./parse/split-line.ts"
import { nearest, usageError } from "./usage-error.ts"

export type Found =
  | { type: "help"; path: readonly string[] }
  | { type: "command"; command: Command; before: ReadonlyMap<string, GivenOption>; rest: readonly string[] }

/** Errors: unknown_command, verb_missing, unknown_option. */
export function findCommand(argv: readonly string[]): Found {
  const before = new Map<string, GivenOption>()
  const path: string[] = []
  for (let i = 0; i < argv.length; i++) {
    const word = argv[i]!
    if (word !== "--" && isOption(word)) {
      i += takeOption({ into: before, tables: [GLOBAL_OPTIONS], call: "ovl" }, word, argv[i + 1])
      continue
    }
    if (path.length === 0 && word === "help") return helpFor(argv.slice(i + 1))
    path.push(word)
    const command = commandAt(path)
    if (command) return { type: "command", command, before, rest: argv.slice(i + 1) }
    if (commandsBelow(path).length === 0) throw unknownCommand(path, argv.slice(i + 1))
  }
  if (before.has("help")) return { type: "help", path }
  if (path.length > 0) throw commandMissing(path)
  // Like docker and consul, `-v` alone prints the version.
  const version = before.has("version") || before.has("verbose")
  return version ? { type: "command", command: commandAt(["version"])!, before, rest: [] } : { type: "help", path }
}

/** `ovl help network create` is the same as `ovl network create --help`. */
function helpFor(words: readonly string[]): Found {
  const path = words.filter((word) => !isOption(word))
  const command = commandAt(path)
  if (command) return { type: "command", command, before: new Map(), rest: ["--help"] }
  if (path.length > 0 && commandsBelow(path).length === 0) throw unknownCommand(path, [])
  return { type: "help", path }
}

/** The command with this path or alias. */
export function commandAt(path: readonly string[]): Command | undefined {
  return COMMANDS.find((command) => pathsOf(command).some((each) => each.join(" ") === path.join(" ")))
}

/** The commands whose path begins with these words. */
export function commandsBelow(path: readonly string[]): Command[] {
  return COMMANDS.filter((command) => pathsOf(command).some((each) => path.every((word, at) => each[at] === word)))
}

function pathsOf(command: Command): readonly (readonly string[])[] {
  return [command.path, ...(command.aliases ?? [])]
}

/** `path` ends with the unknown word; `rest` has the words after it. */
function unknownCommand(path: readonly string[], rest: readonly string[]): Error {
  const next = rest.find((word) => !isOption(word)) ?? ""
  const calls = similarCommands(path, next, (each) => commandAt(each) !== undefined)
  const suggestions = calls.length > 0 ? calls : nearestCall(path, next)
  const help = `\`${["ovl", ...path.slice(0, -1), "--help"].join(" ")}\` lists the commands`
  const hint =
    suggestions.length > 0 ? `did you mean ${suggestions.map((call) => `\`ovl ${call}\``).join(" or ")}?` : help
  return usageError("unknown_command", `${path.join(" ")}: unknown command`, hint)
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

function commandMissing(path: readonly string[]): Error {
  const verbs = [...new Set(commandsBelow(path).map((command) => command.path[path.length]))].join(", ")
  return usageError("verb_missing", `${path.join(" ")}: a command is missing`, `choose one of ${verbs}`)
}
