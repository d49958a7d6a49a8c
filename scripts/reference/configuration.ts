/** The page of the configuration: its sources, and the options that every command has. */
import { DEFAULT_CONFIG } from "../../src/cli/global-options.ts"
import { globalRows, OPTION_HEAD } from "./commands.ts"
import { block, code, page, table } from "./markdown.ts"

export function configurationPage(): string {
  return page(
    "# Configuration",
    `Precedence: command-line option, environment variable, configuration file, default. The file is ${code(DEFAULT_CONFIG)} unless ${code("--config")} or ${code("OVL_CONFIG")} names another one; only the default file may be missing. ${code("ovl config show --origin")} shows the effective values and where each comes from.`,
    "The file is a YAML mapping. Options of the node stand at the top, options of a single command below its name. A flag is true or false, a list is a YAML list. An unknown key is an error.",
    block("yaml", EXAMPLE),
    "The variable of a flag is true for `1`, `true`, `yes` and `on`, and false for `0`, `false`, `no` and `off`. The variable of a list has its items separated by commas. An empty variable counts as unset. `NO_COLOR` disables colours. `--quiet` hides warnings too, except those of an outage, of lost data, of access that has opened or has not ended, and of nodes that lack a change.",
    `## Options of every command\n\n${table(OPTION_HEAD, globalRows())}`,
    "## Other options",
    "The [page of each command](commands/README.md) lists its options with their variables and keys. Those of the node are at [`ovl serve`](commands/nodes.md#ovl-serve) and [`ovl join`](commands/nodes.md#ovl-join). A variable applies to every command with that option. A key below a command's name applies only to that command.",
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
