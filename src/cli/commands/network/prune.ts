import { asOvlError } from "../../../base/errors.ts"
import { plural } from "../../../base/name-list.ts"
import type { NetworkView } from "../../../model/networks/network.ts"
import { defineCommand } from "../../command.ts"
import { askYesOrNo } from "../../consent.ts"
import type { BaseContext } from "../../context.ts"
import { NO_CONFIG_KEY } from "../../option.ts"
import { usageError } from "../../usage-error.ts"

export const networkPrune = defineCommand({
  path: ["network", "prune"],
  task: "Networks",
  summary: "Remove all networks without endpoints from the whole cluster",
  details:
    "Lists the networks and asks before it removes them; in a script, --yes is required. A network with a service, a rule, a route, or an endpoint or a stopped container on any node stays, and so does one that `ovl network update` has made secure.",
  examples: [
    { what: "List them, then ask", line: "ovl network prune" },
    { what: "Those with a label, without confirmation", line: "ovl network prune --yes --label project=shop" },
  ],
  options: {
    yes: { kind: "flag", short: "y", config: NO_CONFIG_KEY, description: "Do not ask" },
    force: { kind: "flag", short: "f", config: NO_CONFIG_KEY, description: "Same as --yes (docker's name)" },
    label: {
      kind: "list",
      value: "KEY[=VALUE]",
      config: NO_CONFIG_KEY,
      description: "Only networks with all of these labels",
    },
  },
  async run(context) {
    const { yes, force, label } = context.options
    const client = await context.client()
    const reservations = await client.list("reservations")
    const { PART_PLURALS } = await import("../../../model/resources.ts")
    const parts = await Promise.all(PART_PLURALS.map((kind) => client.list(kind)))
    const reserved = new Set([...reservations, ...parts.flat()].map(({ network }) => network))
    const isUnused = ({ name, endpoints }: NetworkView) => endpoints.length === 0 && !reserved.has(name)
    const unused = (await client.list("networks")).filter((network) => isUnused(network) && hasLabels(network, label))
    if (unused.length > 0 && !yes && !force && !askConfirmation(context, unused)) {
      context.notice("nothing was removed")
      return 1
    }
    const removed: { id: string; name: string }[] = []
    let failed: { exitStatus: number } | null = null
    for (const { id, name } of unused) {
      try {
        await client.remove("networks", id, { prune: true })
        removed.push({ id, name })
        if (!context.settings.json) context.writeLine(name)
      } catch (thrown) {
        const error = asOvlError(thrown)
        // The network was made secure, or it gained an endpoint or was removed after it was listed.
        if (error.kind === "conflict" || error.kind === "not_found") continue
        context.reportError(error)
        failed ??= error
      }
    }
    if (context.settings.json) context.writeJson({ removed })
    else if (removed.length === 0 && failed === null)
      context.notice(
        "nothing to remove: every network has endpoints, services, rules, routes, names or stopped containers, or was made secure",
      )
    return failed?.exitStatus ?? 0
  },
})

/** Whether the network has all `wanted` labels. `KEY` matches any value, and `KEY=VALUE` only that value. */
function hasLabels({ labels }: NetworkView, wanted: readonly string[]): boolean {
  return wanted.every((text) => {
    const equals = text.indexOf("=")
    if (equals < 0) return Object.hasOwn(labels, text)
    return labels[text.slice(0, equals)] === text.slice(equals + 1)
  })
}

/**
 * Asks on the terminal whether to remove the networks. Errors: confirmation_missing (usage) if standard input is not a
 * terminal.
 */
function askConfirmation({ io }: BaseContext, networks: readonly NetworkView[]): boolean {
  const names = networks.map(({ name }) => name).join(", ")
  if (!io.stdinIsTerminal)
    throw usageError(
      "confirmation_missing",
      `network prune: nothing was removed: ${plural(networks.length, "network")} without endpoints: ${names}`,
      "standard input is not a terminal, so ovl cannot ask; add --yes to remove them",
    )
  const what = networks.length === 1 ? "it" : `all ${networks.length}`
  return askYesOrNo(io, `Without endpoints: ${names}\nRemove ${what}?`)
}
