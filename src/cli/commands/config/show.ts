import { type Command, defineCommand } from "../../command.ts"
import type { Option } from "../../option.ts"
import { configKeys } from "../../parse/config-keys.ts"
import { loadConfiguration } from "../../parse/config-file.ts"
import { GLOBAL_OPTIONS } from "../../global-options.ts"
import { type Column, table } from "../../render/text.ts"
import { HIDDEN, type EffectiveOption, effectiveOptions } from "../../parse/effective-options.ts"
import { durationText } from "../../parse/convert.ts"

/** `loadCommands` loads all commands. It is passed in, because the table of commands contains this one. */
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
    arguments: {},
    async run(context) {
      const { given, io, options, settings } = context
      const commands = await loadCommands()
      const keys = configKeys(commands)
      const configuration = await loadConfiguration(settings.config, async () => keys)
      // This command's own options, such as `--all`, have the same names as options of other commands.
      const globals = new Map([...given].filter(([name]) => name in GLOBAL_OPTIONS))
      const found = effectiveOptions(GLOBAL_OPTIONS, commands, globals, io.env, configuration)
      const shown = found.filter((each) => options.all || !each.key.includes(".") || each.origin !== "default")
      if (settings.json) context.writeJson(shown)
      else if (options.origin) context.write(table(columnsFor(keys), shown))
      else context.write(await asFile(shown, keys))
      return 0
    },
  })

function columnsFor(keys: ReadonlyMap<string, Option>): readonly Column<EffectiveOption>[] {
  return [
    { title: "KEY", text: ({ key }) => key },
    { title: "VALUE", text: (each) => [asText(each, keys) ?? "-"].flat().join(",") || "-" },
    { title: "ORIGIN", text: ({ origin, source }) => source ?? origin },
    { title: "OPTION", text: ({ option }) => `--${option}` },
    { title: "VARIABLE", text: ({ variable }) => variable },
  ]
}

/** The value as written in a file: durations with their unit. */
function asText({ key, value }: EffectiveOption, keys: ReadonlyMap<string, Option>): unknown {
  return typeof value === "number" && keys.get(key)?.kind === "duration" ? durationText(value) : value
}

/**
 * A configuration file with these settings, without unset and secret ones. Per-command flags are included only if the
 * current file has them: `down: { all: true }`, copied from a variable, would delete the data at a plain `ovl down`.
 */
async function asFile(settings: readonly EffectiveOption[], keys: ReadonlyMap<string, Option>): Promise<string> {
  const root: Record<string, unknown> = {}
  for (const setting of settings) {
    const value = asText(setting, keys)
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
  const { stringify } = await import("yaml")
  return stringify(root)
}
