/**
 * What the harnesses behind `make bench`, `make chaos` and the like share: options, usage, exit status and saved files.
 * The exit status is 0 if everything passed, 1 if not, 2 for a usage error.
 */
import { mkdirSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { parseArgs } from "node:util"
import { messageOf } from "../../src/base/errors.ts"
import { type Release, releasedProgram } from "../compat/released.ts"

/** Printed with the usage. */
export class UsageError extends Error {}

export interface Option<T> {
  /** Stands for the value in the usage; null for a flag. */
  placeholder: string | null
  help: string
  short?: string
  /** `given` is undefined if the option is absent, and empty for a flag. */
  read(given: string | undefined, name: string): T
}

export type Values<O> = { [Name in keyof O]: O[Name] extends Option<infer T> ? T : never }

export function flag(help: string, short?: string): Option<boolean> {
  return { placeholder: null, help, short, read: (given) => given !== undefined }
}

export function text(placeholder: string, help: string): Option<string | undefined> {
  return { placeholder, help, read: (given) => given }
}

export function wholeNumber(given: string, name: string, least = 0): number {
  if (/^\d+$/.test(given) && Number(given) >= least) return Number(given)
  throw new UsageError(`--${name} requires a whole number of at least ${least}, not ${given}`)
}

/** A whole number; the usage shows `absent` if that is one. */
export function count<A extends number | null>(help: string, absent: A, least = 0): Option<number | A> {
  return {
    placeholder: "N",
    help: absent === null ? help : `${help} (${absent})`,
    read: (given, name) => (given === undefined ? absent : wholeNumber(given, name, least)),
  }
}

/** Random unless it is given; the harness prints it. */
export function seed(help: string): Option<number> {
  return { ...count(help, Math.floor(Math.random() * 1_000_000)), help: `${help} (random, printed)` }
}

/** Some of the `known` words, separated by commas. */
export function someOf<T extends string>(known: readonly T[], help: string): Option<T[] | undefined> {
  const read = (given: string | undefined, name: string) =>
    given ? given.split(",").map((word) => oneOf(known, word, `--${name}`)) : undefined
  return { placeholder: "A,B", help: `${help}: ${known.join(", ")}`, read }
}

export function oneOf<T extends string>(known: readonly T[], word: string, what: string): T {
  const found = known.find((each) => each === word)
  if (found === undefined) throw new UsageError(`${what}: ${word} is not one of ${known.join(", ")}`)
  return found
}

export interface Harness<O> {
  /** That of its script in `scripts/`. */
  name: string
  options: O
  /** The arguments besides options, such as `FILE...`, and the end of the usage that explains them. */
  positionals?: { placeholder: string; help: string }
  /** Resolves to whether everything passed, or to an exit status. */
  run(values: Values<O>, positionals: string[]): Promise<boolean | number> | boolean | number
}

type Options = Record<string, Option<unknown>>

function usageOf({ name, options, positionals }: Harness<Options>): string {
  const lines = Object.entries(options).map(([long, { short, placeholder, help }]) => {
    const words = `${short ? `-${short}, ` : ""}--${long} ${placeholder ?? ""}`
    return `\n  ${words.padEnd(25)}${help}`
  })
  const head = `usage: ${name}.ts [options] ${positionals?.placeholder ?? ""}`.trim()
  return `${head}${lines.join("")}\n${positionals?.help ?? ""}`.trim()
}

function parse({ options, positionals }: Harness<Options>) {
  const declared = Object.entries({ ...options, help: flag("", "h") }).map(
    ([name, { placeholder, short }]) =>
      [name, { type: placeholder === null ? "boolean" : "string", ...(short && { short }) }] as const,
  )
  try {
    return parseArgs({ options: Object.fromEntries(declared), allowPositionals: positionals !== undefined })
  } catch (error) {
    throw new UsageError(messageOf(error))
  }
}

/** Reads the command line, runs the harness and ends the process. */
export async function runHarness<O extends Options>(harness: Harness<O>): Promise<never> {
  try {
    const { values: given, positionals } = parse(harness)
    if (given.help) {
      console.log(usageOf(harness))
      process.exit(0)
    }
    const values = Object.entries(harness.options).map(([name, { read }]) => {
      const value = given[name]
      return [name, read(typeof value === "boolean" ? "" : value, name)]
    })
    const result = await harness.run(Object.fromEntries(values) as Values<O>, positionals)
    process.exit(typeof result === "number" ? result : result ? 0 : 1)
  } catch (error) {
    console.error(`${harness.name}: ${messageOf(error)}`)
    if (error instanceof UsageError) console.error(usageOf(harness))
    process.exit(error instanceof UsageError ? 2 : 1)
  }
}

export function requireRoot(target: string): void {
  if (process.getuid?.() !== 0)
    throw new Error(`not permitted: root is required for network namespaces\nhint: sudo make ${target}`)
}

/** The path of a release's executable. Throws if there is none. */
export function requireRelease(release: Release): string {
  const program = releasedProgram(release)
  if ("missing" in program) throw new Error(program.missing)
  return program.path
}

/** Runs one after another, also after one that fails, and prints how many passed. Resolves to whether all did. */
export async function runEach<T>(name: string, runs: readonly T[], run: (each: T) => Promise<boolean>) {
  const passed = (await Array.fromAsync(runs, run)).filter(Boolean).length
  if (runs.length > 1) console.log(`${name}: ${passed} of ${runs.length} runs passed`)
  return passed === runs.length
}

/** Writes `files` by their names, and each log as `NAME.log`. Returns the directory. */
export function saveFiles(directory: string, files: Record<string, string>, logs: Iterable<[string, string]>): string {
  mkdirSync(directory, { recursive: true })
  for (const [name, content] of Object.entries(files)) writeFileSync(join(directory, name), content)
  for (const [name, log] of logs) writeFileSync(join(directory, `${name}.log`), log)
  return directory
}
