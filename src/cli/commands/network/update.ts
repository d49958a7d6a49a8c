import { defineCommand } from "../../command.ts"
import { labelsOf } from "../../labels.ts"
import { withProgress } from "../../render/progress.ts"
import { optionMissing, usageError } from "../../usage-error.ts"
import { CONSUL_OPTION, CONSUL_PREFIX_OPTION, PROXY_LABELS_OPTION } from "./consul-options.ts"
import type { ConsulMode } from "../../../model/networks/consul-mode.ts"
import { CLOSED_EGRESS_OPTION, LABEL_RULES_OPTION } from "./egress-options.ts"

/**
 * These flags count only on the command line: a variable or the configuration file must not open every network that a
 * script relabels.
 */
const SWITCH = { kind: "flag", commandLineOnly: true } as const
type Switch =
  | "secure"
  | "closed"
  | "open"
  | "flows"
  | "closed-egress"
  | "open-egress"
  | "egress-flows"
  | "label-rules"
  | "proxy-labels"

export const networkUpdate = defineCommand({
  path: ["network", "update"],
  task: "Networks",
  summary: "Encrypt, close or open a network, or change other settings",
  details:
    "Settings that are not given keep their values. Closing ends the connections that no rule allows. It fails if a live node of the network does not confirm that, and warns of failed nodes. So does --secure, which is refused unless the tunnel works between all live nodes of the network.",
  examples: [
    { what: "Encrypt its traffic while its workloads run", line: "ovl network update red --secure" },
    { what: "Record who connects to whom", line: "ovl network update red --flows" },
    { what: "Pass only what the rules allow", line: "ovl network update red --closed" },
    { what: "Limit where its workloads connect outside", line: "ovl network update red --closed-egress" },
    { what: "Let its workloads use keys and sessions", line: "ovl network update red --consul write" },
  ],
  arguments: { name: { name: "NAME", description: "The network's name or id", format: "network" } },
  options: {
    secure: { ...SWITCH, description: "Encrypt between nodes with WireGuard; this cannot be undone" },
    closed: { ...SWITCH, description: "Pass only the connections between workloads that a rule allows" },
    open: { ...SWITCH, description: "Pass everything between workloads; the rules stay stored" },
    flows: { ...SWITCH, description: "Record flows also while the network is open; --no-flows turns that off" },
    "closed-egress": { ...SWITCH, ...CLOSED_EGRESS_OPTION },
    "open-egress": { ...SWITCH, description: "Let its workloads connect anywhere outside; the rules stay stored" },
    "egress-flows": { ...SWITCH, description: "Record egress also while it is open; --no-egress-flows turns that off" },
    "label-rules": { ...SWITCH, description: `${LABEL_RULES_OPTION.description}; --no-label-rules turns that off` },
    "proxy-labels": { ...SWITCH, ...PROXY_LABELS_OPTION },
    consul: { ...CONSUL_OPTION, commandLineOnly: true },
    "consul-prefix": { ...CONSUL_PREFIX_OPTION, commandLineOnly: true },
    label: { kind: "pair", value: "KEY=VALUE", description: "Add or change a label", commandLineOnly: true },
    "label-rm": { kind: "list", value: "KEY", description: "Remove a label", commandLineOnly: true },
  },
  headings: {
    Labels: ["label", "label-rm", "label-rules"],
    "Consul's API": ["proxy-labels", "consul", "consul-prefix"],
  },
  async run(context) {
    const { name } = context.arguments
    const { options, origins } = context
    const given = (flag: Switch) => (origins[flag] === "line" ? options[flag] : undefined)
    const isClosed = (closing: Switch, opening: Switch) => {
      const closed = given(closing)
      const open = given(opening)
      if (closed !== undefined && closed === open)
        throw usageError("options_conflict", `--${closing} and --${opening} exclude each other`, "leave one out")
      return open === undefined ? closed : !open
    }
    const update = {
      secure: given("secure"),
      closed: isClosed("closed", "open"),
      flows: given("flows"),
      closedEgress: isClosed("closed-egress", "open-egress"),
      egressFlows: given("egress-flows"),
      labelRules: given("label-rules"),
      proxyLabels: given("proxy-labels"),
      consul: options.consul as ConsulMode | undefined,
      consulPrefix: options["consul-prefix"],
      labels: labelsOf(`network ${name}`, options.label),
      removeLabels: options["label-rm"].length > 0 ? options["label-rm"] : undefined,
    }
    if (Object.values(update).every((value) => value === undefined))
      throw optionMissing(
        "network update",
        "an option",
        "give --secure, --closed, --open, --flows, --no-flows, --closed-egress, --open-egress, --egress-flows, --consul or --label",
      )
    const updated = (await context.client()).updateNetwork(name, update)
    context.writeChanged(await withProgress(context, updated, "waiting for the nodes"), name)
  },
})
