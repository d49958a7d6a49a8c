import { durationText } from "../../../base/duration.ts"
import { type Command, defineCommand } from "../../command.ts"
import { configKeyOf, type GivenOption, type Option, type OptionTable, type Origin, variableOf } from "../../option.ts"
import { configKeys, type Configuration, loadConfiguration } from "../../parse/config-file.ts"
import { GLOBAL_OPTIONS } from "../../global-options.ts"
import { type Columns, table } from "../../render/text.ts"
import { type Environment, resolveOptions } from "../../parse/resolve-options.ts"

/**
 * Defines `config show`. `loadCommands` loads all commands. It is passed in, because the table of commands contains
 * this one.
 */
export const configShow = (loadCommands: () => Promise<readonly Command[]>): Command =>
  defineCommand({
    path: ["config", "show"],
    task: "Nodes",
    summary: "Show the effective options and where each comes from",
    details:
      "Shows what a command started now would use. An option on the command line overrides the environment variable, which overrides the configuration file, which overrides the default. Lists the node's options, and options of other commands that are set; the output is a valid configuration file. A running daemon keeps the options it was started with.",
    examples: [
      { what: "With the origin of each value", line: "ovl config show --origin" },
      { what: "Write a first configuration file", line: "ovl config show > /etc/ovl/config.yaml" },
    ],
    options: {
      origin: { kind: "flag", description: "Show a table with the origin and the variable of each option" },
      all: { kind: "flag", short: "a", description: "Include options of all commands that are not set" },
    },
    async run(context) {
      const { given, io, options, settings } = context
      const commands = await loadCommands()
      const keys = configKeys(commands)
      const configuration = await loadConfiguration(settings.config, async () => keys)
      // Only global options are taken from the command line, because this command's own options, such as `--all`, have
      // the same names as options of other commands.
      const globals = new Map([...given].filter(([name]) => name in GLOBAL_OPTIONS))
      const found = effectiveOptions(GLOBAL_OPTIONS, commands, globals, io.env, configuration)
      const shown = found.filter((each) => options.all || !each.key.includes(".") || each.origin !== "default")
      if (settings.json) context.writeJson(shown)
      else if (options.origin) context.write(table(columnsFor(keys), shown))
      else context.write(await configFileText(shown, keys))
    },
  })

function columnsFor(keys: ReadonlyMap<string, Option>): Columns<EffectiveOption> {
  return {
    KEY: ({ key }) => key,
    VALUE: (each) => [shownValue(each, keys) ?? "-"].flat().join(",") || "-",
    ORIGIN: ({ origin, source }) => source ?? origin,
    OPTION: ({ option }) => `--${option}`,
    VARIABLE: ({ variable }) => variable,
  }
}

/** Returns the value as the configuration file would have it: a duration gets its unit. */
function shownValue({ key, value }: EffectiveOption, keys: ReadonlyMap<string, Option>): unknown {
  return typeof value === "number" && keys.get(key)?.kind === "duration" ? durationText(value) : value
}

/**
 * A configuration file with these settings, without unset and secret ones. Per-command flags are included only if the
 * current file has them: `down: { all: true }`, copied from a variable, would delete the data at a plain `ovl down`.
 */
async function configFileText(
  settings: readonly EffectiveOption[],
  keys: ReadonlyMap<string, Option>,
): Promise<string> {
  const root: Record<string, unknown> = {}
  for (const setting of settings) {
    const value = shownValue(setting, keys)
    if (value === null || value === HIDDEN || (Array.isArray(value) && value.length === 0)) continue
    const isFlagOfCommand = keys.get(setting.key)?.kind === "flag" && setting.key.includes(".")
    if (isFlagOfCommand && setting.origin !== "file") continue
    const path = setting.key.split(".")
    const last = path.pop()!
    let level = root
    for (const name of path) {
      level[name] ??= {}
      level = level[name] as Record<string, unknown>
    }
    level[last] = value
  }
  const { yamlDocument, yamlText } = await import("../../../model/file/yaml-text.ts")
  return yamlText(yamlDocument(root))
}

// An option that the configuration file can contain, with its present value and origin, for `ovl config show`.

interface EffectiveOption {
  /** Dotted configuration key: `network.create.mtu`. */
  key: string
  /** The option's name without dashes: `mtu`. */
  option: string
  variable: string
  value: unknown
  origin: Origin
  /** The source of the value: `--mtu`, `OVL_MTU` or `/etc/ovl/config.yaml:3`. Null for a default. */
  source: string | null
}

/** The text that is shown instead of a secret value. */
const HIDDEN = "(hidden)"

/**
 * Lists the global options, then those of each command; an option that several commands share is listed once. `line`
 * has the global options of the command line. Errors: option_value_invalid.
 */
function effectiveOptions(
  globals: OptionTable,
  commands: readonly Command[],
  line: ReadonlyMap<string, GivenOption>,
  env: Environment,
  configuration: Configuration,
): EffectiveOption[] {
  const settings = new Map<string, EffectiveOption>()
  const add = (table: OptionTable, command: Command | null) => {
    const { values, origins, given } = resolveOptions(table, command, line, env, configuration)
    for (const [option, declared] of Object.entries(table)) {
      const key = configKeyOf(command, option, declared)
      if (key === null || settings.has(key)) continue
      const origin = origins[option] ?? "default"
      const source = given[option] === undefined ? null : sourceOf(given[option], key)
      const value = displayValue(declared, values[option])
      settings.set(key, { key, option, variable: variableOf(option, declared), value, origin, source })
    }
  }
  add(globals, null)
  for (const command of commands) add(command.options, command)
  return [...settings.values()]
}

/** Strips the trailing key from a `file:line: key` source. */
function sourceOf(source: string, key: string): string {
  const end = `: ${key}`
  return source.endsWith(end) ? source.slice(0, -end.length) : source
}

function displayValue(option: Option, value: unknown): unknown {
  return option.secret && value !== undefined ? HIDDEN : (value ?? null)
}
