import { givenList } from "../../option.ts"
import { defineCommand } from "../../command.ts"
import { labelsOf } from "../../labels.ts"
import { withProgress } from "../../render/progress.ts"
import { optionMissing, usageError } from "../../usage-error.ts"
import { IN_PLACE_SETTINGS, type Setting } from "../../../model/networks/setting-table.ts"
import { collectSettings } from "../../../model/networks/setting-values.ts"
import { updateOptions } from "./setting-options.ts"
import { enforcesRules, storedClosing } from "../../../model/networks/closed-to.ts"
import { canAsk, consentOption } from "../../consent.ts"
import { confirmClosing, writeCuts, writeDryRun } from "./cuts.ts"
import { asOvlError, OvlError } from "../../../base/errors.ts"
import { waitAtMost } from "../../../base/clock.ts"
import { systemClock } from "../../../linux/runtime/system-clock.ts"

const PREVIEW_WAIT_MS = 2_000

export const networkUpdate = defineCommand({
  path: ["network", "update"],
  task: "Networks",
  summary: "Encrypt, close or open a network, or change other settings",
  details:
    "Settings that are not given keep their values. Closing ends the connections that no rule allows, and lists them. On a terminal it asks first, if it would end some or if no flows were recorded. It fails if a live node of the network does not confirm that, and warns of failed nodes. So does --secure, which is refused unless the tunnel works between all live nodes of the network.",
  examples: [
    { what: "Encrypt its traffic while its workloads run", line: "ovl network update red --secure" },
    { what: "Record who connects to whom", line: "ovl network update red --flows" },
    { what: "Pass only what the rules allow", line: "ovl network update red --closed" },
    { what: "Lock only the database", line: "ovl network update red --closed-to db" },
    { what: "See what closing would cut", line: "ovl network update red --closed --dry-run" },
    { what: "Limit where its workloads connect outside", line: "ovl network update red --closed-egress" },
    { what: "Let its workloads use keys and sessions", line: "ovl network update red --consul write" },
  ],
  arguments: { name: { name: "NAME", description: "The network's name or id", format: "network" } },
  options: {
    ...updateOptions(),
    label: { kind: "pair", value: "KEY=VALUE", description: "Add or change a label", commandLineOnly: true },
    "label-rm": { kind: "list", value: "KEY", description: "Remove a label", commandLineOnly: true },
    "dry-run": {
      kind: "flag",
      commandLineOnly: true,
      description: "List the changes, and the recorded flows and open connections that would end; change nothing",
    },
    yes: consentOption("OVL_NETWORK_UPDATE_YES", "Close without asking on a terminal"),
  },
  headings: {
    Labels: ["label", "label-rm", "label-rules"],
    "At the gateway": ["proxy-labels", "consul", "consul-prefix", "prometheus"],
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
      removeLabels: givenList(options["label-rm"]),
    }
    if (Object.values(update).every((value) => value === undefined))
      throw optionMissing(
        "network update",
        "an option",
        "give --secure, --closed, --closed-to, --open, --flows, --no-flows, --closed-egress, --open-egress, --egress-flows, --consul, --prometheus or --label",
      )
    storedClosing(update)
    const client = await context.client()
    const preview = () => withProgress(context, client.previewNetworkUpdate(name, update), "asking the nodes")
    const send = () => withProgress(context, client.updateNetwork(name, update), "waiting for the nodes")
    if (options["dry-run"]) return writeDryRun(context, await preview())
    const isClosing = enforcesRules(update) || update.closedEgress
    const asks = isClosing && canAsk(context.io) && !options.yes
    if (asks) await confirmClosing(context, name, preview())
    if (asks || !isClosing) return context.writeChanged(await send(), name)
    // A script must not stay open, so the closing goes ahead if the list of its cuts is late or fails.
    const listed = client.previewNetworkUpdate(name, update).catch(asOvlError)
    await waitAtMost(systemClock, PREVIEW_WAIT_MS, listed)
    const view = await send()
    const found = await listed
    const cuts = found instanceof OvlError ? undefined : found.cuts
    context.writeChanged({ ...view, cuts } as typeof view, name)
    if (context.settings.json) return
    if (found instanceof OvlError) context.warn(`what closing has cut is not known: ${found.message}`)
    else if (found.cuts.length > 0) {
      writeCuts(context, found, "has cut")
      context.warnOf(found.problems.filter(({ code }) => code === "flows_node_silent" || code === "flows_lost"))
    }
  },
})
