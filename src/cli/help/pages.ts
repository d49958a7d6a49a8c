/**
 * The help pages: an overview, a page for each group such as `ovl network`, and one for each command. `-h` prints a
 * short page that fits one screen, and `--help` the complete one.
 */
import { durationText } from "../../base/duration.ts"
import { VERSION } from "../../base/version.ts"
import { invocationOf, type Command, type Example, type Task, TASKS } from "../command.ts"
import { type Argument, type Option, type OptionTable, variableOf } from "../option.ts"
import { GLOBAL_OPTIONS } from "../global-options.ts"
import { COMMANDS, commandAt, commandsBelow } from "../all-commands.ts"
import { PAGE_COLUMNS, wrap } from "../render/text.ts"
import type { Style } from "../render/style.ts"
import { GROUPS } from "../command-table.ts"

const PURPOSE =
  "ovl makes the networks of Docker span hosts, with encryption and access rules. You keep starting containers with Compose or Kamal."

/** The commands with which the overview begins, in the order of a first day. */
const COMMON_COMMANDS = {
  "install serve": "Start ovl on the first host, as a systemd service",
  "node add": "Install ovl on more hosts by SSH, and join them",
  "network create": "Create a network that Docker can use on every host",
  "network ls": "List the networks",
  "endpoint ls": "List the containers on them, with address and host",
  "service create": "Give several containers one address",
  flows: "Show which containers connect to which",
  "rule suggest": "Turn those connections into an allowlist",
  status: "Show the health of this host and the cluster",
  doctor: "Check this host for problems",
  trace: "Find out where a connection is blocked",
  ui: "Open the web page",
}

/** The number of examples on a command's short page. */
const SHORT_PAGE_EXAMPLES = 3

/** Commands that share a line of the complete overview. */
const SHARED_LINES: readonly { words: readonly string[]; about: string }[] = [
  { words: ["serve", "join"], about: "Run a new cluster's first server; join a cluster" },
  { words: ["leave", "down"], about: "Leave the cluster; remove ovl's state from this host" },
  { words: ["install", "uninstall"], about: "Install ovl as a systemd service; remove it again" },
  { words: ["backup", "authority"], about: "Save or inspect the whole cluster; rotate its authority" },
  { words: ["rule", "route", "name"], about: "What may connect; ways beyond a network; DNS records" },
  { words: ["apply", "export", "history", "undo"], about: "Networks as a file, and their changes" },
  { words: ["flows", "reservation"], about: "Who connects to whom; addresses of stopped containers" },
  { words: ["run", "exec"], about: "Run a command on networks; run another one beside it" },
  { words: ["ps", "logs", "rm"], about: "List the workloads of `ovl run`; their output; remove them" },
  { words: ["stop", "start", "restart", "kill", "pause", "unpause"], about: "As Docker's commands" },
  { words: ["attach", "detach"], about: "Connect a container or namespace to a network; remove it" },
  { words: ["status", "doctor"], about: "Show the health of node and cluster; check this host" },
  { words: ["ping", "trace", "capture"], about: "Ping workloads; follow packets; show frames" },
  { words: ["events", "metrics"], about: "Show this node's events; its metrics for Prometheus" },
  { words: ["wait", "explain"], about: "Wait for a leader or another condition; explain a code" },
  { words: ["graph", "ui"], about: "Draw networks and workloads; open the web page" },
  { words: ["completion", "version"], about: "Tab completion for bash, zsh and fish; the version" },
]

/** The width of the first help page's left column, which is the same for all tasks, and of its right column. */
const FIRST_PAGE_COLUMN = "install, uninstall".length
const FIRST_PAGE_SUMMARY_WIDTH = PAGE_COLUMNS - FIRST_PAGE_COLUMN - 4

/** The page of `ovl`, or of a group such as `ovl network`. */
export function helpPage(path: readonly string[], style: Style, isShort: boolean): string {
  return path.length === 0 ? firstPage(style, isShort) : groupPage(path, style)
}

/** One line about a command or a group; "" for an unknown path. */
export function summaryOf(path: readonly string[]): string {
  return commandAt(path)?.summary ?? GROUPS[path.join(" ")] ?? ""
}

function firstPage(style: Style, isShort: boolean): string {
  const others = isShort
    ? [section("All commands", rows(TASKS.map((task) => [task, wordsOf(task).join(", ")])), style)]
    : TASKS.map((task) => section(task, taskRows(task).join(""), style))
  return [
    `${wrap(PURPOSE, PAGE_COLUMNS)}\n`,
    `${style.bold("Usage:")} ovl COMMAND [options]\n`,
    section("Common commands", rows(Object.entries(COMMON_COMMANDS)), style),
    ...others,
    "`ovl COMMAND -h` shows examples, and `ovl COMMAND --help` every option.\n" +
      `To try ovl ${VERSION} on one machine: ${style.bold("ovl lab up")}, then ${style.bold("ovl lab verify")}.\n`,
  ].join("\n")
}

function section(heading: string, body: string, style: Style): string {
  return `${style.bold(`${heading}:`)}\n${body}`
}

/** Returns the first words of the task's commands. */
function wordsOf(task: Task): string[] {
  return [...new Set(COMMANDS.filter((command) => command.task === task).map((command) => command.path[0]!))]
}

function taskRows(task: Task): string[] {
  const words = wordsOf(task)
  const shared = (word: string) =>
    SHARED_LINES.find((row) => row.words.includes(word) && row.words.every((each) => words.includes(each)))
  const lines = new Map<string, string>()
  for (const word of words) {
    const row = shared(word)
    if (row) lines.set(row.words.join(", "), row.about)
    else lines.set(word, wordSummary(word))
  }
  return [...lines].map(
    ([left, right]) =>
      `  ${left.padEnd(FIRST_PAGE_COLUMN)}  ${wrap(right, PAGE_COLUMNS, PAGE_COLUMNS - FIRST_PAGE_SUMMARY_WIDTH)}\n`,
  )
}

/** The summary of a command; for a group its commands, followed by its description if it fits. */
function wordSummary(word: string): string {
  const own = COMMANDS.filter((command) => command.path[0] === word)
  if (own[0]!.path.length === 1) return own[0]!.summary
  const verbs = [...new Set(own.map((command) => command.path[1]))].join(", ")
  const both = `${verbs}: ${GROUPS[word] ?? ""}`
  return both.length <= FIRST_PAGE_SUMMARY_WIDTH ? both : verbs
}

function groupPage(path: readonly string[], style: Style): string {
  const verbs = commandsBelow(path)
  const description = GROUPS[path.join(" ")]
  return [
    `${style.bold(`ovl ${path.join(" ")}`)}${description ? ` - ${description}` : ""}\n`,
    `${style.bold("Usage:")} ovl ${path.join(" ")} COMMAND [options]\n`,
    rows(verbs.map((command) => [command.path.slice(path.length).join(" "), command.summary])),
    `\`ovl ${path.join(" ")} COMMAND -h\` shows examples, and --help every option.\n`,
  ].join("\n")
}

/** The maximum width of a left column. The description of a longer entry starts on the next line. */
const LEFT_MAX = 28

/** The page of `--help`: usage, examples, details, arguments, and all options with defaults and variables. */
export function commandPage(command: Command, style: Style): string {
  const options = Object.entries(shownOptions(command.options))
  const groups = Object.entries(command.headings ?? {}).map(([heading, names]) =>
    section(
      heading,
      optionRows(
        options.filter(([name]) => names.includes(name)),
        optionDescription,
      ),
      style,
    ),
  )
  return [
    ...pageHead(command, command.examples, style),
    ...(command.details ? [`${wrap(command.details, PAGE_COLUMNS)}\n`] : []),
    ...mainSections(command, optionDescription, style),
    ...groups,
    section("Options of every command", optionRows(Object.entries(GLOBAL_OPTIONS), optionDescription), style),
  ].join("\n")
}

/** The page of `-h`: usage, the first examples, arguments, and the options that most users need. */
export function shortCommandPage(command: Command, style: Style): string {
  return [
    ...pageHead(command, command.examples.slice(0, SHORT_PAGE_EXAMPLES), style),
    ...mainSections(command, (_, option) => withNotes(option, optionNotes(option)), style),
    `\`${invocationOf(command)} --help\` has the details and every option.\n`,
  ].join("\n")
}

function pageHead(command: Command, examples: readonly Example[], style: Style): string[] {
  const lines = examples.map(({ what, line }) => `  ${style.dim(`# ${what}`)}\n  ${line}\n`)
  return [
    `${wrap(`${command.summary}.`, PAGE_COLUMNS)}\n`,
    `${style.bold("Usage:")} ${usageLine(command)}\n`,
    section("Examples", lines.join("\n"), style),
  ]
}

type Describe = (name: string, option: Option) => string

/** Formats the arguments, and the options that have no heading of their own. */
function mainSections(command: Command, describe: Describe, style: Style): string[] {
  const args = Object.values(command.arguments).map(({ name, description }) => [name, description])
  const rare = Object.values(command.headings ?? {}).flat()
  const options = Object.entries(shownOptions(command.options)).filter(([name]) => !rare.includes(name))
  return [
    ...(args.length > 0 ? [section("Arguments", rows(args), style)] : []),
    ...(options.length > 0 ? [section("Options", optionRows(options, describe), style)] : []),
  ]
}

/** Formats the usage line, such as `ovl network create NAME [options]`. */
export function usageLine(command: Command): string {
  const args = Object.values(command.arguments)
  const words = args.filter((argument) => argument.takes !== "command").map(argumentText)
  const inner = args.filter((argument) => argument.takes === "command").map(argumentText)
  // `[options]` is left out if `--dry-run` is the only option: the command is complete without options.
  const options = Object.keys(shownOptions(command.options)).some((name) => name !== "dry-run") ? ["[options]"] : []
  // Options of ovl must precede the command that it runs.
  return [
    invocationOf(command),
    ...(inner.length > 0 ? [...options, ...words, ...inner] : [...words, ...options]),
  ].join(" ")
}

function argumentText({ name, optional, takes }: Argument): string {
  if (takes === "command") return optional ? `[-- ${name}...]` : `[--] ${name}...`
  const text = takes === "many" ? `${name}...` : name
  return optional ? `[${text}]` : text
}

/** Returns the options that are not hidden. The reference pages use this too. */
export function shownOptions(table: OptionTable): OptionTable {
  return Object.fromEntries(Object.entries(table).filter(([, option]) => !option.hidden))
}

function optionRows(options: readonly [string, Option][], describe: Describe): string {
  return rows(options.map(([name, option]) => [optionText(name, option), describe(name, option)]))
}

/** Formats an option for help, such as `-d, --detach`, indented if it has no short form. */
export function optionText(name: string, option: Option): string {
  const short = option.short ? `-${option.short}, ` : "    "
  return `${short}--${name}${option.kind === "flag" ? "" : ` ${option.value}`}`
}

function optionDescription(name: string, option: Option): string {
  return withNotes(option, [...optionNotes(option), ...(option.commandLineOnly ? [] : [variableOf(name, option)])])
}

function withNotes(option: Option, notes: readonly string[]): string {
  return notes.length > 0 ? `${option.description} [${notes.join("; ")}]` : option.description
}

/**
 * Returns the notes on an option: its choices, its default, and whether it is repeatable. The reference pages use this
 * too.
 */
export function optionNotes(option: Option): string[] {
  return [choicesText(option), defaultText(option), manyText(option)].filter((note) => note !== "")
}

/** Lists the option's choices, or returns "" if its description already names them all. */
function choicesText(option: Option): string {
  const choices = option.kind === "text" ? (option.choices ?? []) : []
  return choices.length < 2 || choices.every((choice) => option.description.includes(choice))
    ? ""
    : choices.join(" or ")
}

function defaultText(option: Option): string {
  if (!("default" in option) || option.default === undefined) return ""
  return `default ${option.kind === "duration" ? durationText(option.default) : option.default}`
}

function manyText(option: Option): string {
  return option.kind === "list" || option.kind === "pair" ? "repeatable" : ""
}

/**
 * Formats two columns and wraps the second. If a left entry is wider than LEFT_MAX, its text starts on the next line.
 */
function rows(pairs: readonly (readonly string[])[]): string {
  const width = Math.min(LEFT_MAX, Math.max(...pairs.map(([left]) => left!.length)))
  return pairs
    .map(([left, right]) => {
      const text = wrap(right!, PAGE_COLUMNS, width + 5)
      const gap = left!.length > width ? `\n${" ".repeat(width + 5)}` : " ".repeat(width - left!.length + 3)
      return `  ${left}${gap}${text}\n`
    })
    .join("")
}
