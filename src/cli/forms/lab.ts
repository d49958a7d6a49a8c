/**
 * The ways to choose a lab on the command line: by its name or its file, each after `--name` or as the first argument.
 */
import { readLabInput } from "../lab/options.ts"
import { decodeTextFile } from "../../base/text-file.ts"
import { OvlError, tryOr } from "../../base/errors.ts"
import { LabPaths, listLabNames } from "../../lab/paths.ts"
import { RUN_LAB_VARIABLE } from "../../base/lab-run-variables.ts"
import { plainHosts } from "../../lab/sites/site.ts"
import { type Command, invocationOf, nameOf } from "../command.ts"
import type { Io } from "../io/io.ts"
import { sourceName } from "../io/read-input.ts"
import { variableOf } from "../option.ts"
import type { SplitLine } from "../parse/split-line.ts"
import { usageError } from "../usage-error.ts"

export interface KnownLabs {
  names(): string[]
  /** Returns the names of the lab's hosts, sites and workloads. */
  hostsAndWorkloads(lab: string): string[]
  /**
   * Returns the file of the lab's last `lab up`. Null for standard input, the built-in lab, or a lab of an older
   * version.
   */
  file(lab: string): string | null
}

/** The caller's running labs. */
const LABS_OF_MACHINE: KnownLabs = {
  names: () => tryOr([], listLabNames),
  hostsAndWorkloads(lab) {
    const topology = new LabPaths(lab).loadTopology()
    if (topology === null) return []
    const { hosts, sites = [], outside, workloads } = topology
    return [...hosts, ...sites, ...plainHosts(topology), outside, ...workloads].map(({ name }) => name)
  },
  file: (lab) => new LabPaths(lab).loadFilePath(),
}

/**
 * Rewrites the line so that the lab is in the option or argument that the command declares for it. `withOneMore` splits
 * the line again, for one more argument before the program to run. Errors: options_conflict, argument_invalid,
 * lab_file_invalid, and those of reading a file.
 */
export async function withDeclaredLab(
  command: Command,
  line: SplitLine,
  withOneMore: () => Promise<SplitLine>,
  io: Io,
  labs = LABS_OF_MACHINE,
): Promise<SplitLine> {
  if (!("file" in command.arguments)) return withLabOfRun(await withLab(command, line, withOneMore, io, labs), io)
  if (line.positionals.length === 0) return withFile(command, withLabOfRun(line, io), io, labs)
  return withLabOfRun(withFile(command, line, io, labs), io)
}

/** In the command of `lab run`, a line that names no lab means the run's lab, whatever OVL_NAME says. */
function withLabOfRun(line: SplitLine, { env }: Io): SplitLine {
  const lab = env[RUN_LAB_VARIABLE]
  return lab && !line.options.has("name") && !line.options.has("all") ? withName(line, lab) : line
}

/** Rewrites the line of a command that acts on a running lab. */
async function withLab(
  command: Command,
  line: SplitLine,
  withOneMore: () => Promise<SplitLine>,
  io: Io,
  labs: KnownLabs,
): Promise<SplitLine> {
  const [first] = line.positionals
  const hasArguments = Object.keys(command.arguments).length > 0
  if (!first || (hasArguments && !isLab(first, labs))) {
    const given = line.options.get("name")?.texts.at(-1)
    return given ? withName(line, await nameFrom(given, io, labs)) : line
  }
  const { options, positionals, command: program } = await withOneMore()
  const isFile = looksLikeFile(first) && !labs.names().includes(first)
  const name = isFile ? await nameInFile(first, io) : await nameFrom(first, io, labs)
  const other = options.get("name")?.texts.at(-1)
  // `--name` may override the name in a lab's file, as in `lab up FILE --name second`, but must not contradict a lab's
  // name.
  if (other !== undefined && name === first && other !== first)
    throw usageError("options_conflict", `${nameOf(command)}: takes only one lab`, `give ${first} or --name ${other}`)
  const rest = { options, positionals: positionals.slice(1), command: program }
  return withName(rest, other === undefined ? name : await nameFrom(other, io, labs))
}

function withName(line: SplitLine, name: string): SplitLine {
  return { ...line, options: new Map(line.options).set("name", { name: "name", given: "--name", texts: [name] }) }
}

function looksLikeFile(word: string): boolean {
  return /^-$|\/|\.(ya?ml|json)$/.test(word)
}

/** Whether the word names a lab or a lab's file. The name of a lab's host or workload takes precedence. */
function isLab(word: string, labs: KnownLabs): boolean {
  const names = labs.names()
  return (
    (names.includes(word) || looksLikeFile(word)) && !names.some((lab) => labs.hostsAndWorkloads(lab).includes(word))
  )
}

/**
 * Returns the lab name that a word stands for. The name of a running lab takes precedence over a file. A word that does
 * not look like a path stays a name, unless a lab's file of that name exists.
 */
async function nameFrom(word: string, io: Io, labs: KnownLabs): Promise<string> {
  if (labs.names().includes(word) || !isReadable(word, io)) return word
  return looksLikeFile(word) ? nameInFile(word, io) : nameInFile(word, io).catch(() => word)
}

function isReadable(file: string, io: Io): boolean {
  return file === "-" || tryOr(false, () => io.readFile(file, 1) !== undefined)
}

/**
 * Returns the name that `lab up FILE` gives the lab. The lab of `lab run` and the environment variable of `--name`
 * override the name in the file.
 */
async function nameInFile(file: string, io: Io): Promise<string> {
  const bytes = await readLabInput(io, file)
  const { labNameOf } = await import("../../lab/file/lab-name.ts")
  const name = labNameOf(decodeTextFile(sourceName(file), bytes))
  if (name !== null) return io.env[RUN_LAB_VARIABLE] || io.env[variableOf("name")] || name
  throw new OvlError("lab_file_invalid", `${sourceName(file)} has no lab's name`, {
    hint: "choose the lab with --name; `ovl lab ls` lists the names",
  })
}

/**
 * Rewrites the line of a command that reads a lab's file: the name of a running lab stands for the file that it was
 * started from.
 */
function withFile(command: Command, line: SplitLine, io: Io, labs: KnownLabs): SplitLine {
  const named = line.options.get("name")?.texts.at(-1)
  const [word = named, ...more] = line.positionals
  if (word === undefined || more.length > 0) return line
  const isOption = line.positionals.length === 0
  if (!labs.names().includes(word)) {
    if (!isOption || !looksLikeFile(word) || !isReadable(word, io)) return line
    return { ...line, options: new Map([...line.options].filter(([key]) => key !== "name")), positionals: [word] }
  }
  if (!isOption && isReadable(word, io)) return line
  const file = labs.file(word)
  if (file !== null) return withName({ ...line, positionals: [file] }, named ?? word)
  if (isOption) return line
  throw usageError(
    "argument_invalid",
    `${nameOf(command)}: the file of lab ${word} is not known`,
    `name it: ${invocationOf(command)} FILE --name ${word}`,
  )
}
