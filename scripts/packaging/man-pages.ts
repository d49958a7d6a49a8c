/** Manual pages in the `man` macros (groff_man(7)), from the tables that `docs/reference` is written from. */
import { COMMANDS } from "../../src/cli/all-commands.ts"
import { type Command, TASKS } from "../../src/cli/command.ts"
import { GLOBAL_OPTIONS } from "../../src/cli/global-options.ts"
import { optionNotes, optionText, shownOptions, usageLine } from "../../src/cli/help/pages.ts"
import { type Option, type OptionTable, variableOf } from "../../src/cli/option.ts"

const FILES = {
  "/etc/ovl/config.yaml": "The configuration: each long option without its dashes is a key.",
  "/usr/share/ovl/docs":
    "The manual of the deb and the rpm; the tarball has it in its folder docs. Paths such as docs/start/install.md in help and hints mean its pages.",
  "/usr/share/ovl/labs": "Sample labs.",
}

/** `ovl.1`, and a page for each command: `ovl-network-create.1`. `date` is YYYY-MM-DD. */
export function manPages(version: string, date: string): Map<string, string> {
  const head = (title: string) => `.TH "${title.toUpperCase()}" 1 "${date}" "ovl ${version}" "ovl manual"`
  const pages = COMMANDS.map((command): [string, string] => [
    `${pageName(command)}.1`,
    [head(pageName(command)), ...commandPage(command)].join("\n"),
  ])
  return new Map(
    [["ovl.1", [head("ovl"), ...overview(COMMANDS)].join("\n")], ...pages].map(([name, text]) => [name!, `${text}\n`]),
  )
}

function pageName({ path }: Command): string {
  return ["ovl", ...path].join("-")
}

function overview(commands: readonly Command[]): string[] {
  const tasks = TASKS.flatMap((task) => [
    `.SS "${task}"`,
    ...commands
      .filter((command) => command.task === task)
      .flatMap((command) => [".TP", `.BR ${roff(pageName(command))} (1)`, prose(command.summary)]),
  ])
  return [
    ...section("NAME", ["ovl \\- overlay networks between Linux hosts"]),
    ...section("SYNOPSIS", ["\\fBovl\\fR \\fICOMMAND\\fR [options]"]),
    ...section("COMMANDS", tasks),
    ...section("OPTIONS OF EVERY COMMAND", options(GLOBAL_OPTIONS)),
    ...section(
      "FILES",
      Object.entries(FILES).flatMap(([path, about]) => [".TP", path, about]),
    ),
    ...section("SEE ALSO", [".BR ovl\\-explain (1),", ".BR ip\\-netns (8)"]),
  ]
}

function commandPage(command: Command): string[] {
  const { summary, details, examples } = command
  const usage = [usageLine(command)]
  const args = Object.values(command.arguments).flatMap((argument) => [
    ".TP",
    `\\fI${roff(argument.name)}\\fR`,
    prose(argument.description),
  ])
  return [
    ...section("NAME", [`${roff(pageName(command))} \\- ${prose(summary)}`]),
    ...section(
      "SYNOPSIS",
      usage.flatMap((line, at) => [...(at > 0 ? [".br"] : []), roff(line)]),
    ),
    ...section("DESCRIPTION", details ? [prose(details)] : []),
    ...section("ARGUMENTS", args),
    ...section("OPTIONS", options(shownOptions(command.options))),
    ...section(
      "EXAMPLES",
      examples.flatMap(({ what, line }) => [
        ".PP",
        `${prose(what)}:`,
        ".PP",
        ".nf",
        ".RS",
        literal(line),
        ".RE",
        ".fi",
      ]),
    ),
    ...section("SEE ALSO", [".BR ovl (1)", `\\(em the options of every command, such as \\fB${roff("--json")}\\fR`]),
  ]
}

function section(title: string, lines: readonly string[]): string[] {
  return lines.length === 0 ? [] : [`.SH "${title}"`, ...lines]
}

function options(table: OptionTable): string[] {
  return Object.entries<Option>(table).flatMap(([name, option]) => {
    const notes = [...optionNotes(option), ...(option.commandLineOnly ? [] : [variableOf(name, option)])]
    const text = `${option.description}${notes.length > 0 ? ` (${notes.join("; ")})` : ""}`
    return [".TP", `\\fB${roff(optionText(name, option).trim())}\\fR`, prose(text)]
  })
}

/** Text with `code` in bold. A line that begins with a dot or an apostrophe would be a request. */
function prose(text: string): string {
  const marked = roff(text).replaceAll(/`([^`]*)`/g, "\\fB$1\\fR")
  return guarded(marked)
}

function literal(text: string): string {
  return text
    .split("\n")
    .map((line) => guarded(roff(line)))
    .join("\n")
}

function guarded(line: string): string {
  return /^[.']/.test(line) ? `\\&${line}` : line
}

/** Backslashes, and signs that groff would replace by typographic ones (groff_char(7)). */
function roff(text: string): string {
  const signs: Record<string, string> = {
    "\\": "\\(rs",
    "-": "\\-",
    "'": "\\(aq",
    "`": "`",
    "^": "\\(ha",
    "~": "\\(ti",
  }
  return text.replaceAll(/[\\'^~-]/g, (sign) => signs[sign]!)
}
