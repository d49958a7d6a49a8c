/** Finds the possible words at the cursor, from the table of commands and the names of existing objects. Never fails. */
import type { Command } from "../command.ts"
import type { Argument, ValueFormat, Option, OptionTable } from "../option.ts"
import { GLOBAL_OPTIONS } from "../global-options.ts"
import { summaryOf } from "../help/pages.ts"
import { commandAt, commandsBelow } from "../all-commands.ts"
import { positionalsBeforeCommand } from "../parse/split-line.ts"
import { beginningWith, type Candidate, type Completion, fromShell, NO_COMPLETION } from "./names.ts"

/** The lab host whose daemon is queried for names; `lab` is undefined if only one lab is running. */
export interface LabHost {
  host: string
  lab: string | undefined
}

/** Looks up the names of existing objects that begin with `typed`, at this host's daemon or at that of a lab host. */
export type Names = (format: ValueFormat, typed: string, labHost: LabHost | null) => Promise<Candidate[]>

/**
 * Completes a command line. `words` are the words after `ovl`; the last is the word at the cursor, and may be empty.
 */
export async function complete(
  words: readonly string[],
  lookUp: Names,
  labHost: LabHost | null = null,
): Promise<Completion> {
  const typed = words.at(-1) ?? ""
  const line = readLine(words.slice(0, -1))
  const names: NameLookup = (format, text) => lookUp(format, text, labHost)
  if (line.command?.path.join(" ") === "lab exec" && line.inner.length > 0 && isOvl(line.inner[0]!))
    return complete([...line.inner.slice(1), typed], lookUp, { host: line.positionals[0]!, lab: line.lab })
  if (line.expects) return valuesFor(line.expects, typed, "", names)
  if (line.isInner) return fromShell(line.inner.length === 0 ? "programs" : "files")
  if (!line.ended && typed.startsWith("-")) return optionOrValue(line, typed, names)
  if (!line.command) return { candidates: beginningWith(typed, verbsAfter(line.path)), shell: "nothing" }
  const argument = argumentAt(line.command, line.positionals.length)
  if (!argument || line.help) return NO_COMPLETION
  if (argument.takes === "command") return fromShell("programs")
  const { candidates, shell } = await valuesFor(argument, typed, "", names)
  return { candidates: candidates.filter(({ word }) => !line.positionals.includes(word)), shell }
}

type NameLookup = (format: ValueFormat, typed: string) => Promise<Candidate[]>

/** Whether the program is `ovl`, with or without a path. */
function isOvl(program: string): boolean {
  return program === "ovl" || program.endsWith("/ovl")
}

interface Line {
  path: string[]
  command: Command | null
  positionals: string[]
  given: Set<string>
  /** The option whose value is next. */
  expects: Option | null
  /** Whether the cursor is in a nested command, as in `exec NAME CMD...`, and that command's complete words. */
  isInner: boolean
  inner: string[]
  /** The value of `--name`, which chooses the lab. */
  lab: string | undefined
  /** Whether the cursor is after `--`. */
  ended: boolean
  /** Whether the line is `ovl help ...`, where only command names follow. */
  help: boolean
}

function readLine(words: readonly string[]): Line {
  const line: Line = {
    path: [],
    command: null,
    positionals: [],
    given: new Set(),
    expects: null,
    isInner: false,
    inner: [],
    lab: undefined,
    ended: false,
    help: false,
  }
  for (const word of words) readWord(line, word)
  return line
}

function readWord(line: Line, word: string): void {
  const before = line.command ? positionalsBeforeCommand(line.command) : null
  if (line.isInner) line.inner.push(word)
  else if (line.expects) {
    if (line.expects.format === "lab") line.lab = word
    line.expects = null
  } else if (!line.ended && word === "--") {
    if (before === null) line.ended = true
    else line.isInner = true
  } else if (!line.ended && word.startsWith("--")) readLongOption(line, word)
  else if (!line.ended && word.length > 1 && word.startsWith("-")) readShortOptions(line, word)
  else if (line.command) {
    if (line.positionals.length === before) {
      line.isInner = true
      line.inner.push(word)
    } else line.positionals.push(word)
  } else if (word === "help" && line.path.length === 0 && !line.help) line.help = true
  else {
    line.path.push(word)
    line.command = commandAt(line.path) ?? null
  }
}

/** Reads a word such as `-it` or `-dp8080:80`. The first option that takes a value gets the rest of the word. */
function readShortOptions(line: Line, word: string): void {
  for (let at = 1; at < word.length; at++) {
    const found = optionsAt(line).find(([, option]) => option.short === word[at])
    if (!found) return
    line.given.add(found[0])
    if (found[1].kind === "flag") continue
    if (at === word.length - 1) line.expects = found[1]
    return
  }
}

function readLongOption(line: Line, word: string): void {
  const [name, value] = word.split("=", 2)
  const found = optionsAt(line).find(([each]) => `--${each}` === name)
  if (!found) return
  line.given.add(found[0])
  if (found[1].kind !== "flag" && value === undefined) line.expects = found[1]
  else if (found[1].format === "lab") line.lab = value
}

function optionsAt({ command }: Line): [string, Option][] {
  const tables: OptionTable[] = command ? [command.options, GLOBAL_OPTIONS] : [GLOBAL_OPTIONS]
  return tables.flatMap((table) => Object.entries(table))
}

/** Completes an option name (`--net`) or its inline value (`--network=re`). */
async function optionOrValue(line: Line, typed: string, names: NameLookup): Promise<Completion> {
  const equals = typed.indexOf("=")
  if (equals > 0) {
    const option = optionsAt(line).find(([name]) => `--${name}` === typed.slice(0, equals))?.[1]
    return option ? valuesFor(option, typed.slice(equals + 1), typed.slice(0, equals + 1), names) : NO_COMPLETION
  }
  const offered = optionsAt(line).filter(([name, option]) => {
    const isRepeatable = option.kind === "list" || option.kind === "pair"
    return !option.hidden && (isRepeatable || !line.given.has(name))
  })
  const candidates = offered.map(([name, { description }]) => ({ word: `--${name}`, description }))
  return { candidates: beginningWith(typed, candidates), shell: "nothing" }
}

type Parameter = (Option & { name?: string }) | Argument

/** Completes the value of an option or argument. `before` is the part of the word before the value: `--network=`. */
async function valuesFor(parameter: Parameter, typed: string, before: string, names: NameLookup): Promise<Completion> {
  if ("kind" in parameter && parameter.kind === "list") {
    const comma = typed.lastIndexOf(",") + 1
    const earlierItems = typed.slice(0, comma)
    const last = typed.slice(comma)
    const { candidates, shell } = await oneValue(parameter, last, before + earlierItems, names)
    const alreadyListed = new Set(earlierItems.split(",").map((each) => before + earlierItems + each))
    return { candidates: candidates.filter(({ word }) => !alreadyListed.has(word)), shell }
  }
  return oneValue(parameter, typed, before, names)
}

async function oneValue(parameter: Parameter, typed: string, before: string, names: NameLookup): Promise<Completion> {
  const offered = await candidatesFor(parameter, typed, names)
  if (typeof offered === "string") return fromShell(offered)
  const candidates = beginningWith(typed, offered).map(({ word, description }) => ({
    word: before + word,
    description,
  }))
  return { candidates, shell: "nothing" }
}

async function candidatesFor(
  parameter: Parameter,
  typed: string,
  names: NameLookup,
): Promise<Candidate[] | "files" | "folders"> {
  const words = "choices" in parameter && parameter.choices ? parameter.choices : parameter.suggests
  if (typeof words === "object") return words.map((word) => ({ word, description: "" }))
  const format = parameter.format ?? words
  if (format !== undefined) return names(format, typed)
  const placeholder = "value" in parameter ? parameter.value : parameter.name
  if (placeholder === "FILE" || placeholder === "PATH") return "files"
  return placeholder === "DIR" ? "folders" : []
}

function argumentAt({ arguments: table }: Command, at: number): Argument | undefined {
  const all = Object.values(table)
  return all[at] ?? (all.at(-1)?.takes === "many" ? all.at(-1) : undefined)
}

/** Returns the words that can follow `path` in a command's name, without aliases. */
function verbsAfter(path: readonly string[]): Candidate[] {
  const below = commandsBelow(path)
  const words = new Set(below.flatMap((command) => command.path[path.length] ?? []))
  return [...words].map((word) => ({ word, description: summaryOf([...path, word]) }))
}
