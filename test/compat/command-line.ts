/** What the command line of a build offers, as facts: commands, arguments, options, config keys and codes. */
import { rmSync, writeFileSync } from "node:fs"
import { completionProgram } from "../../src/cli/completion/answer.ts"
import { fakeRuntime, ovl } from "../../src/cli/testing.ts"
import { REQUIRED } from "./facts.ts"

/** Runs a build to its end and returns what it wrote to stdout. */
export type Run = (...args: string[]) => Promise<string>

/** Runs the command line of this tree in this process. The facts take hundreds of calls, and none needs a daemon. */
export const runSources: Run = async (...args) => {
  if (args[0] !== "__complete") return (await ovl(args)).stdout
  let text = ""
  await completionProgram(args.slice(1), fakeRuntime({}, { stdout: (chunk) => (text += chunk) }))
  return text
}

interface Code {
  code: string
  problem: string | null
  kinds: { kind: string; exit: number; http: number }[]
}

/** Of every command that tab completion offers. */
export async function commandFacts(run: Run, path: readonly string[] = []): Promise<string[]> {
  const command = path.join(" ")
  const help = path.length === 0 ? "" : await run(...path, "--help")
  const usage = /^Usage: ovl (.*)$/m.exec(help)?.[1] ?? "COMMAND"
  if (!/\bCOMMAND\b/.test(usage))
    return [...helpFacts(command, usage.slice(command.length), help), ...(await aliasFacts(run, path, help))]
  const words = (await completions(run, ...path)).filter((word) => /^[a-z]/.test(word))
  const facts: string[] = []
  for (const word of words) facts.push(...(await commandFacts(run, [...path, word])))
  return facts
}

/** The other words that releases have for a verb. */
const ALIASES: Record<string, string[]> = { ls: ["list"], rm: ["delete", "remove"], del: ["delete"] }

async function aliasFacts(run: Run, path: readonly string[], help: string): Promise<string[]> {
  const facts: string[] = []
  for (const verb of ALIASES[path.at(-1)!] ?? []) {
    const alias = [...path.slice(0, -1), verb]
    if ((await run(...alias, "--help")) === help) facts.push(`ovl ${path.join(" ")}: also ovl ${alias.join(" ")}`)
  }
  return facts
}

function helpFacts(command: string, usage: string, help: string): string[] {
  const subject = `ovl ${command}`
  return [
    subject,
    ...argumentFacts(subject, usage),
    ...optionBlocks(help).flatMap((block) => optionFacts(subject, block)),
  ]
}

/** `NAME... [FILE] [-- CMD...] [options]`: what stands in brackets may be left out. */
function argumentFacts(subject: string, usage: string): string[] {
  const shapes = usage.replace(/\[(options|--)\]/g, "").match(/\[[^\]]*\]|\S+/g) ?? []
  return shapes.flatMap((shape, at) => {
    const argument = `${subject}: argument ${at + 1} ${shape.replace(/^\[(-- )?|\]$/g, "")}`
    return shape.startsWith("[") ? [argument] : [argument, `${subject}: argument ${at + 1}${REQUIRED}`]
  })
}

/** An option as help prints it, its lines joined to one. */
interface OptionBlock {
  /** In `Options of every command`. */
  common: boolean
  text: string
}

/** An option begins two or six columns in; its text goes on further right. */
function optionBlocks(help: string): OptionBlock[] {
  const blocks: OptionBlock[] = []
  let section = ""
  for (const line of help.split("\n")) {
    if (/^\S/.test(line)) section = /^(?!Arguments|Examples)[A-Z].*:$/.exec(line)?.[0] ?? ""
    else if (section === "" || line === "") continue
    else if (/^( {2}-\w, | {6})--/.test(line))
      blocks.push({ common: section === "Options of every command:", text: line.trim() })
    // The text of a long option begins on the next line.
    else blocks.at(-1)!.text += `${blocks.at(-1)!.text.includes("  ") ? " " : "  "}${line.trim()}`
  }
  return blocks
}

function optionFacts(command: string, { common, text }: OptionBlock): string[] {
  const [, short, name = "", value] = /^(?:(-\w), )?(--[\w-]+)(?: (\S+))?(?: {2}|$)/.exec(text) ?? []
  const option = `${common ? "every command" : command}: ${name}`
  const notes = /\[([^[\]]*)\]$/.exec(text)?.[1]?.split("; ") ?? []
  return [
    value === undefined ? option : `${option} ${value}`,
    ...(short ? [`${option}: short ${short}`] : []),
    // What is not one of these is help for people.
    ...notes.filter((note) => /^(default .*|repeatable|OVL_\w+)$/.test(note)).map((note) => `${option}: ${note}`),
  ]
}

/**
 * The keys of the configuration file: those that `config show` lists, and those of `others` that a file may have.
 * `file` is written for that.
 */
export async function configFacts(run: Run, others: readonly string[], file: string): Promise<string[]> {
  const shown = JSON.parse(await run("config", "show", "--all", "--origin", "--json")) as { key: string }[]
  const listed = new Set(shown.map(({ key }) => key))
  const accepted: string[] = []
  for (const key of others.filter((each) => !listed.has(each))) {
    const path = key.split(".")
    writeFileSync(file, `${path.map((name, depth) => `${"  ".repeat(depth)}${name}:`).join("\n")} "1"\n`)
    if ((await run("version", "--config", file)) !== "") accepted.push(key)
  }
  rmSync(file, { force: true })
  return [...listed, ...accepted].map((key) => `config key ${key}`)
}

export async function codeFacts(run: Run): Promise<string[]> {
  const codes = JSON.parse(await run("explain", "--json")) as Code[]
  return codes.flatMap(({ code, problem, kinds }) => [
    `code ${code}`,
    ...(problem === null ? [] : [`code ${code}: problem, ${problem}`]),
    ...kinds.map(({ kind, exit, http }) => `code ${code}: ${kind}, exit ${exit}, HTTP ${http}`),
  ])
}

/** Of options and arguments that take one of a few words. */
const CHOICES = [
  "serve --log-format",
  "serve --audit",
  "token create --role",
  "graph --format",
  "events --type",
  "completion",
]

export async function choiceFacts(run: Run): Promise<string[]> {
  const facts: string[] = []
  for (const place of CHOICES)
    for (const word of await completions(run, ...place.split(" ")))
      facts.push(`ovl ${place.replace(" --", ": --")} takes ${word}`)
  return facts
}

/** What tab completion offers after these words. */
async function completions(run: Run, ...words: string[]): Promise<string[]> {
  const lines = (await run("__complete", ...words, "")).split("\n").slice(1)
  return lines.map((line) => line.split("\t")[0]!).filter((word) => word !== "")
}
