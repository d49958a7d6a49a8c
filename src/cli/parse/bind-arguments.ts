/**
 * Binds the words of a line to a command's arguments. A `cac` program with one default command counts them; it cannot match
 * commands of several words and turns values into numbers, so `find-command.ts` finds the command and `split-line.ts` the
 * options.
 */

import { replaceForeignBytes, type Warn } from "../../base/byte-text.ts"
import { invocationOf, type Command, nameOf } from "../command.ts"
import type { Argument } from "../option.ts"
import { nearest, usageError } from "../usage-error.ts"
import type { SplitLine } from "./split-line.ts"

/** Prepended to every argument for `cac`, which would take one that begins with a dash for an option. Removed again below. */
const MARK = "="

/** The texts of a command's arguments, by key. */
export type BoundArguments = Record<string, string | string[] | undefined>

/** Errors: argument_missing, argument_unexpected, argument_empty, argument_invalid. */
export async function bindArguments(command: Command, line: SplitLine, warn: Warn = () => {}): Promise<BoundArguments> {
  if (line.positionals.includes(""))
    throw usageError(
      "argument_empty",
      `${nameOf(command)}: an argument is empty`,
      "an unset variable in a script is a common cause",
    )
  const bound = withCommand(command, await bindPositionals(command, line.positionals), line.command)
  cleanTexts(command, bound, warn)
  checkChoices(command, bound)
  return bound
}

/** Binds all arguments but the command to run. */
async function bindPositionals(command: Command, positionals: readonly string[]): Promise<BoundArguments> {
  const entries = Object.entries(command.arguments).filter(([, argument]) => argument.takes !== "command")
  const values: BoundArguments = {}
  if (entries.length === 0 && positionals.length === 0) return values
  const { cac } = await import("cac")
  const program = cac("ovl")
  const bind = program.command(entries.map(([, argument]) => pattern(argument)).join(" "))
  bind.action((...bound: (string | string[] | undefined)[]) => {
    for (const [index, [key]] of entries.entries()) values[key] = unmark(bound[index])
  })
  try {
    program.parse(["", "", ...positionals.map((text) => MARK + text)])
  } catch (error) {
    if (!(error instanceof Error) || error.name !== "CACError") throw error
    throw wrongCount(
      command,
      entries.map(([, argument]) => argument),
      positionals,
    )
  }
  return values
}

function cleanTexts(command: Command, values: BoundArguments, warn: Warn): void {
  for (const [key, { name, bytes, format }] of Object.entries(command.arguments)) {
    const value = values[key]
    if (bytes || format === "key" || value === undefined) continue
    const clean = (text: string) => replaceForeignBytes(`${nameOf(command)}: ${name}`, text, warn)
    values[key] = Array.isArray(value) ? value.map(clean) : clean(value)
  }
}

function checkChoices(command: Command, values: BoundArguments): void {
  for (const [key, { name, choices }] of Object.entries(command.arguments)) {
    const wrong = choices && [values[key] ?? []].flat().find((text) => !choices.includes(text))
    if (!choices || wrong === undefined) continue
    const suggestion = nearest(wrong, choices)
    throw usageError(
      "argument_invalid",
      `${nameOf(command)}: ${name} "${wrong}" is not one of ${choices.join(", ")}`,
      suggestion ? `did you mean "${suggestion}"?` : `choose one of ${choices.join(", ")}`,
    )
  }
}

function pattern({ name, optional, takes }: Argument): string {
  const inside = takes === "many" ? `...${name}` : name
  return optional ? `[${inside}]` : `<${inside}>`
}

function unmark(bound: string | string[] | undefined): string | string[] | undefined {
  if (Array.isArray(bound)) return bound.map((text) => text.slice(MARK.length))
  return bound?.slice(MARK.length)
}

function withCommand(command: Command, values: BoundArguments, words: string[] | null): BoundArguments {
  for (const [key, argument] of Object.entries(command.arguments)) {
    if (argument.takes !== "command") continue
    if (!argument.optional && !words?.length) throw missingArgumentError(command, argument)
    values[key] = words ?? []
  }
  return values
}

function wrongCount(command: Command, wanted: Argument[], words: readonly string[]): Error {
  const firstMissing = wanted.find((argument, index) => !argument.optional && index >= words.length)
  if (firstMissing) return missingArgumentError(command, firstMissing)
  const extra = words[wanted.length] ?? words.at(-1)
  return usageError(
    "argument_unexpected",
    `${nameOf(command)}: unexpected argument "${extra}"`,
    `\`${invocationOf(command)} --help\` shows the arguments`,
  )
}

function missingArgumentError(command: Command, { name, description }: Argument): Error {
  const what = description.charAt(0).toLowerCase() + description.slice(1)
  return usageError(
    "argument_missing",
    `${nameOf(command)}: ${name} is missing`,
    `${name} is ${what}: ${example(command)}`,
  )
}

/** The first example line that calls the command itself; examples may contain others. */
function example(command: Command): string {
  const call = invocationOf(command)
  const lines = command.examples.flatMap(({ line }) => line.split("\n").map((each) => each.trim()))
  return lines.find((line) => line.startsWith(call)) ?? call
}
