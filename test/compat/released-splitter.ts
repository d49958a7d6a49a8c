/** The parser of command lines in 0.3.0: the reference for the released forms of options. Do not change what it accepts. */
import type { GivenOption, Option, OptionTable } from "../../src/cli/option.ts"
import { DOCKER_OPTIONS } from "../../src/cli/help/similar-commands.ts"
import type { SplitLine } from "../../src/cli/parse/split-line.ts"
import { nearest, usageError } from "../../src/cli/usage-error.ts"

interface Known {
  name: string
  option: Option
}

/**
 * `tables` has the accepted options. `positionalsBeforeCommand` is the number of arguments before the command that ovl is to
 * run, or null if it runs none. Errors: unknown_option, option_value_missing.
 */
export function releasedSplitLine(
  words: readonly string[],
  tables: readonly OptionTable[],
  positionalsBeforeCommand: number | null,
  call: string,
): SplitLine {
  const line: SplitLine = { options: new Map(), positionals: [], command: null }
  for (let i = 0; i < words.length; i++) {
    const word = words[i]!
    if (word === "--") {
      if (positionalsBeforeCommand === null) line.positionals.push(...words.slice(i + 1))
      else line.command = words.slice(i + 1)
      break
    }
    if (!isOption(word) || isNumber(word, tables)) {
      if (line.positionals.length === positionalsBeforeCommand) {
        line.command = words.slice(i)
        break
      }
      line.positionals.push(word)
      continue
    }
    i += takeOption({ into: line.options, tables, call }, word, words[i + 1])
  }
  return line
}

export function isOption(word: string): boolean {
  return word.length > 1 && word.startsWith("-")
}

/** A negative number is a value, unless a digit is an option, as in `ping -6`. */
function isNumber(word: string, tables: readonly OptionTable[]): boolean {
  return /^-\.?\d/.test(word) && !findShort(tables, word[1]!)
}

interface OptionReader {
  into: Map<string, GivenOption>
  tables: readonly OptionTable[]
  call: string
}

/** Reads an option from `word`. Returns 1 if its value was `next`, else 0. */
export function takeOption(reader: OptionReader, word: string, next: string | undefined): number {
  return word.startsWith("--") ? takeLong(reader, word, next) : takeShort(reader, word, next)
}

function takeLong({ into, tables, call }: OptionReader, word: string, next: string | undefined): number {
  const equals = word.indexOf("=")
  const name = word.slice(2, equals < 0 ? undefined : equals)
  const value = equals < 0 ? undefined : word.slice(equals + 1)
  const known = findLong(tables, name)
  if (!known) {
    const positive = name.startsWith("no-") ? findLong(tables, name.slice(3)) : undefined
    if (positive?.option.kind !== "flag" || value !== undefined) throw unknownOption(`--${name}`, word, tables, call)
    add(into, positive, `--${name}`, "false")
    return 0
  }
  if (known.option.kind === "flag") {
    add(into, known, `--${name}`, value ?? "true")
    return 0
  }
  add(into, known, `--${name}`, value ?? valueFrom(known, `--${name}`, next, tables))
  return value === undefined ? 1 : 0
}

function takeShort({ into, tables, call }: OptionReader, word: string, next: string | undefined): number {
  // Consul's long options have one dash, and `-detach` would be read as `-d -e tach`. `-ip` is `-i -p`.
  const name = word.slice(1).split("=")[0]!
  if (name.length > 2 && findLong(tables, name)) throw unknownOption(`-${name}`, word, tables, call)
  for (let i = 1; i < word.length; i++) {
    const spelling = `-${word[i]}`
    const known = findShort(tables, word[i]!)
    if (!known) throw unknownOption(spelling, word, tables, call)
    if (known.option.kind === "flag") {
      add(into, known, spelling, "true")
      continue
    }
    const rest = word.slice(i + 1).replace(/^=/, "")
    add(into, known, spelling, i + 1 < word.length ? rest : valueFrom(known, spelling, next, tables))
    return i + 1 < word.length ? 0 : 1
  }
  return 0
}

/** The next word as the option's value. A word that looks like an option is refused: the value was probably forgotten. */
function valueFrom(known: Known, spelling: string, next: string | undefined, tables: readonly OptionTable[]): string {
  if (next !== undefined && next !== "--" && (!isOption(next) || isNumber(next, tables))) return next
  const placeholder = known.option.kind === "flag" ? "" : known.option.value
  const hint =
    next !== undefined && next !== "--"
      ? `if "${next}" is the value, write --${known.name}=${next}`
      : `write --${known.name} ${placeholder}`
  throw usageError("option_value_missing", `${spelling}: the option requires a value (${placeholder})`, hint)
}

function add(into: Map<string, GivenOption>, { name }: Known, spelling: string, text: string): void {
  const before = into.get(name)
  if (before) before.texts.push(text)
  else into.set(name, { name, given: spelling, texts: [text] })
}

function findLong(tables: readonly OptionTable[], name: string): Known | undefined {
  for (const table of tables) if (Object.hasOwn(table, name)) return { name, option: table[name]! }
  return undefined
}

function findShort(tables: readonly OptionTable[], letter: string): Known | undefined {
  for (const table of tables)
    for (const [name, option] of Object.entries(table)) if (option.short === letter) return { name, option }
  return undefined
}

/** Other words with a leading dash, such as `-Xmx1g`, are more likely arguments. */
const OPTION_SHAPE = /^(-[a-zA-Z]+|--\w[\w-]*)(=|$)/

/** `spelling` is the unknown part of `word`. */
function unknownOption(spelling: string, word: string, tables: readonly OptionTable[], call: string): Error {
  const names = tables.flatMap((table) => Object.keys(table)).map((name) => `--${name}`)
  const meant = spelling.length > 2 ? nearest(spelling, names) : undefined
  const asArgument = OPTION_SHAPE.test(word) ? "" : "put -- before an argument that begins with a dash; "
  const help = `${asArgument}\`${call} --help\` lists the options`
  const alternative = Object.hasOwn(DOCKER_OPTIONS, spelling) ? DOCKER_OPTIONS[spelling] : undefined
  const hint = alternative ? `${alternative}; ${help}` : meant ? `did you mean ${meant}? ${help}` : help
  const where = call.replace(/^ovl ?/, "")
  return usageError("unknown_option", `${where === "" ? "" : `${where}: `}unknown option ${spelling}`, hint)
}
