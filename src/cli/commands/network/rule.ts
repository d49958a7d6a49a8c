/** The commands `rule add`, `ls` and `rm`. */
import { NETWORK_ARGUMENT } from "../../option.ts"
import type { RuleView } from "../../../model/rules/rule.ts"
import { ruleSettings } from "../../../model/rules/settings.ts"
import { defineCommand } from "../../command.ts"
import { withProgress } from "../../render/progress.ts"
import type { Columns } from "../../render/text.ts"
import { listCommand, removeCommand } from "../../resource-commands.ts"
import { optionMissing } from "../../usage-error.ts"

const RULES = { plural: "rules", kind: "rule", task: "Networks" } as const
/**
 * A rule's selectors count only on the command line: a variable or the configuration file must not change which
 * connections the rule allows.
 */
const SELECTOR = { kind: "text", value: "SELECTOR", once: true, suggests: "endpoint", commandLineOnly: true } as const
const SELECTORS = "a workload's name or alias, a service, label:KEY=VALUE, an address or CIDR, net:outside, or any"

export const ruleAdd = defineCommand({
  path: ["rule", "add"],
  task: "Networks",
  summary: "Allow connections in or out of a network and print the rule's id",
  details:
    "A rule takes effect on a network with --closed or --closed-egress. Replies pass with their connection. A name need not exist yet. Returns when all live nodes of the network have the rule, and warns of those that do not. Adding a rule again changes nothing.",
  examples: [
    { what: "From the web servers to the database", line: "ovl rule add red --from web --to db --port 5432" },
    { what: "Ping between all workloads", line: "ovl rule add red --from any --to any --port icmp" },
    { what: "The internet, but not the LAN", line: "ovl rule add red --from app --to net:outside" },
    { what: "One site outside", line: "ovl rule add red --from app --to dns:api.example.com --port 443" },
    { what: "Everything, from the workloads with a label", line: "ovl rule add red --from label:role=admin --to any" },
  ],
  arguments: { network: NETWORK_ARGUMENT },
  options: {
    from: { ...SELECTOR, description: `The clients: ${SELECTORS}` },
    to: { ...SELECTOR, description: "The servers, in the same forms, or dns:NAME, dns:*.SUFFIX or net:consul" },
    port: {
      kind: "list",
      value: "N[-M][/tcp|udp]",
      format: "port",
      commandLineOnly: true,
      description: "A port, a range, or icmp; with a service in --to, the service's port (default: everything)",
    },
  },
  async run(context) {
    const { from, to, port: ports } = context.options
    if (from === undefined) throw optionMissing("rule add", "--from", `give ${SELECTORS}`)
    if (to === undefined) throw optionMissing("rule add", "--to", `give ${SELECTORS}`)
    const spec = { network: context.arguments.network, ...ruleSettings({ from, to, ports }) }
    const rule = await withProgress(context, (await context.client()).create("rules", spec), "waiting for the nodes")
    context.writeChanged(rule, rule.id)
  },
})

const COLUMNS: Columns<RuleView> = {
  "RULE ID": ({ id }) => id,
  NETWORK: ({ network }) => network,
  FROM: ({ from }) => from,
  TO: ({ to }) => to,
  PORTS: ({ ports }) => ports.join(", ") || "all",
}

export const ruleLs = listCommand(RULES, {
  summary: "List the rules of all networks, or of one",
  details: "-q prints only the ids.",
  examples: [
    { what: "All rules", line: "ovl rule ls" },
    { what: "Those of one network", line: "ovl rule ls red" },
  ],
  arguments: { network: { ...NETWORK_ARGUMENT, description: "Only rules of this network", optional: true } },
  columns: () => COLUMNS,
  word: ({ id }) => id,
})

export const ruleRm = removeCommand(RULES, {
  hasUndo: true,
  summary: "Remove rules",
  details:
    "The connections that only these rules allowed end. Fails if a live node of the network does not confirm that, and warns of failed nodes.",
  examples: [
    { what: "By the beginning of its id", line: "ovl rule rm 3f2a9c1b" },
    { what: "All rules of a network", line: "ovl rule rm $(ovl rule ls red -q)" },
  ],
  argument: { name: "ID", description: "A rule's id, or at least its first four digits" },
})
