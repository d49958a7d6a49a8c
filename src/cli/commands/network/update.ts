import { defineCommand } from "../../command.ts"
import { labelsOf } from "../../labels.ts"
import { withProgress } from "../../render/progress.ts"
import { optionMissing, usageError } from "../../usage-error.ts"
import { IN_PLACE_SETTINGS, type Setting } from "../../../model/networks/setting-table.ts"
import { collectSettings } from "../../../model/networks/setting-values.ts"
import { updateOptions } from "./setting-options.ts"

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
    ...updateOptions(),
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
    const given = (key: string) => {
      const option = key as keyof typeof options
      return origins[option] === "line" ? options[option] : undefined
    }
    const readSetting = ({ key, offOption }: Setting) => {
      const isOff = offOption && given(offOption.key)
      if (isOff === undefined) return given(key)
      if (isOff !== given(key)) return !isOff
      throw usageError("options_conflict", `--${key} and --${offOption!.key} exclude each other`, "leave one out")
    }
    const update = {
      ...collectSettings(IN_PLACE_SETTINGS, readSetting),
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
