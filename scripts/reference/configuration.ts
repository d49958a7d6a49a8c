/** The page of the configuration: all options with a variable or a configuration key. */
import { invocationOf } from "../../src/cli/command.ts"
import { configKeyOf, type Option } from "../../src/cli/option.ts"
import { DEFAULT_CONFIG } from "../../src/cli/global-options.ts"
import { COMMANDS } from "../../src/cli/all-commands.ts"
import { globalRows, OPTION_HEAD, optionRow } from "./commands.ts"
import { block, code, page, table } from "./markdown.ts"

export function configurationPage(): string {
  return page(
    "# Configuration",
    `Precedence: command-line option, environment variable, configuration file, default. The file is ${code(DEFAULT_CONFIG)} unless ${code("--config")} or ${code("OVL_CONFIG")} names another one; only the default file may be missing. ${code("ovl config show --origin")} shows the effective values and where each comes from.`,
    "The file is a YAML mapping. Options of the node stand at the top, options of a single command below its name. A flag is true or false, a list is a YAML list. An unknown key is an error.",
    block("yaml", EXAMPLE),
    "The variable of a flag is true for `1`, `true`, `yes` and `on`, and false for `0`, `false`, `no` and `off`. The variable of a list has its items separated by commas. An empty variable counts as unset. `NO_COLOR` disables colours. `--quiet` hides warnings too, except those of an outage, of lost data, of access that has opened or has not ended, and of nodes that lack a change.",
    `## Options of every command\n\n${table(OPTION_HEAD, globalRows())}`,
    `## Options of the node\n\n${table(OPTION_HEAD, rowsOf(false))}`,
    `## Options of single commands\n\nA variable applies to every command with that option, a key only to one command.\n\n${table(
      ["Command", ...OPTION_HEAD],
      rowsOf(true),
    )}`,
  )
}

const EXAMPLE = [
  "# /etc/ovl/config.yaml",
  "name: swarm-01",
  "advertise: 192.168.1.51",
  "http: off",
  "network:",
  "  create:",
  "    mtu: 1400",
]

/** With `ofCommands`, options whose key is nested under a command's name; else those at the top, once each. */
function rowsOf(ofCommands: boolean): string[][] {
  const rows = new Map<string, string[]>()
  for (const command of COMMANDS) {
    for (const [name, option] of Object.entries<Option>(command.options)) {
      const key = configKeyOf(command, name, option)
      if (key === null || key.includes(".") !== ofCommands || rows.has(key)) continue
      const row = optionRow(command, name, option)
      rows.set(key, ofCommands ? [code(invocationOf(command)), ...row] : row)
    }
  }
  return [...rows.values()]
}
