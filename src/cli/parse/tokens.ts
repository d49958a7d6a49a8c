/** The forms in which an option can be typed: `--name`, `--name=x`, `--no-flag`, `-it`, `-p80:80` and `-e=A`. */
import { DOCKER_OPTIONS, SIMILAR_OPTIONS, SSH_OPTIONS } from "../help/similar-commands.ts"
import type { Option, OptionTable } from "../option.ts"
import { nearest, usageError } from "../usage-error.ts"

interface Known {
  name: string
  option: Option
}

export interface OptionToken extends Known {
  kind: "option"
  /** The option as it was typed, such as `-p`. */
  spelling: string
  /** The option's value, if it is in the same word. A flag always has a value. */
  text: string | undefined
}

/** A `word` is an argument, or the value of the option before it. */
export type Token = OptionToken | { kind: "word"; text: string } | { kind: "unknown"; spelling: string }

export function isOption(word: string): boolean {
  return word.length > 1 && word.startsWith("-")
}

/** Returns one token for the word, or one for each letter of combined short options. `word` must not be `--`. */
export function tokensOf(word: string, tables: readonly OptionTable[]): Token[] {
  if (!isOption(word) || isNumber(word, tables)) return [{ kind: "word", text: word }]
  return word.startsWith("--") ? [longToken(word, tables)] : shortTokens(word, tables)
}

/** Whether the word is a negative number, and so a value. It is not if its digit is an option, as in `ping -6`. */
function isNumber(word: string, tables: readonly OptionTable[]): boolean {
  return /^-\.?\d/.test(word) && !findShort(tables, word[1]!)
}

function longToken(word: string, tables: readonly OptionTable[]): Token {
  const equals = word.indexOf("=")
  const spelling = equals < 0 ? word : word.slice(0, equals)
  const value = equals < 0 ? undefined : word.slice(equals + 1)
  const name = spelling.slice(2)
  const known = findLong(tables, name)
  if (known) return optionToken(known, spelling, known.option.kind === "flag" ? (value ?? "true") : value)
  const positive = name.startsWith("no-") ? findLong(tables, name.slice(3)) : undefined
  if (positive?.option.kind === "flag" && value === undefined) return optionToken(positive, spelling, "false")
  return { kind: "unknown", spelling }
}

function shortTokens(word: string, tables: readonly OptionTable[]): Token[] {
  // Refuse a long option with one dash, as Consul writes them, because `-detach` would be read as `-d -e tach`. Two
  // letters stay short options: `-ip` is `-i -p`.
  const name = word.slice(1).split("=")[0]!
  if (name.length > 2 && findLong(tables, name)) return [{ kind: "unknown", spelling: `-${name}` }]
  const flags: Token[] = []
  for (let i = 1; i < word.length; i++) {
    const spelling = `-${word[i]}`
    const known = findShort(tables, word[i]!)
    if (!known) return [...flags, { kind: "unknown", spelling }]
    if (known.option.kind !== "flag") {
      const value = i + 1 < word.length ? word.slice(i + 1).replace(/^=/, "") : undefined
      return [...flags, optionToken(known, spelling, value)]
    }
    flags.push(optionToken(known, spelling, "true"))
  }
  return flags
}

function optionToken(known: Known, spelling: string, text: string | undefined): OptionToken {
  return { kind: "option", ...known, spelling, text }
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

/**
 * Chooses the hint of the error for an unknown option. A word that does not match, such as `-Xmx1g`, is more likely an
 * argument, so its hint advises putting `--` before it.
 */
const OPTION_SHAPE = /^(-[a-zA-Z]+|--\w[\w-]*)(=|$)/

/** Returns the error for an unknown option, with a suggestion. `spelling` is the unknown part of `word`. */
export function unknownOption(spelling: string, word: string, tables: readonly OptionTable[], call: string): Error {
  const names = tables.flatMap((table) => Object.keys(table)).map((name) => `--${name}`)
  const similar = names.find((name) => name === SIMILAR_OPTIONS[spelling])
  const meant = similar ?? (spelling.length > 2 ? nearest(spelling, names) : undefined)
  const advice = call === "ovl node add" ? SSH_OPTIONS : DOCKER_OPTIONS
  const alternative = Object.hasOwn(advice, spelling) ? advice[spelling] : undefined
  const dashAdvice = alternative || OPTION_SHAPE.test(word) ? "" : "put -- before an argument that begins with a dash; "
  const help = `${dashAdvice}\`${call} --help\` lists the options`
  const hint = alternative ? `${alternative}; ${help}` : meant ? `did you mean ${meant}? ${help}` : help
  const where = call.replace(/^ovl ?/, "")
  return usageError("unknown_option", `${where === "" ? "" : `${where}: `}unknown option ${spelling}`, hint)
}

/**
 * Returns the error for an option without a value. `next` is the following word, which was not taken as the value
 * because it looks like an option.
 */
export function missingValue({ name, option, spelling }: OptionToken, next: string | undefined): Error {
  const placeholder = option.kind === "flag" ? "" : option.value
  const hint =
    next === undefined ? `write --${name} ${placeholder}` : `if "${next}" is the value, write --${name}=${next}`
  return usageError("option_value_missing", `${spelling}: the option requires a value (${placeholder})`, hint)
}
