/** The commands `network ls`, `inspect` and `rm`. */
import { asOvlError } from "../../../base/errors.ts"
import type { NetworkView } from "../../../model/networks/network.ts"
import { defineCommand } from "../../command.ts"
import { DRY_RUN_OPTION } from "../../ended-objects.ts"
import { type Columns, shortId } from "../../render/text.ts"
import { listCommand, referenceTo } from "../../resource-commands.ts"
import { enforcesRules } from "../../../model/networks/closed-to.ts"

const NETWORKS = { plural: "networks", kind: "network", task: "Networks" } as const

const COLUMNS: Columns<NetworkView> = {
  "NETWORK ID": (network) => shortId(network.id),
  NAME: (network) => network.name,
  DRIVER: (network) => network.driver,
  SCOPE: (network) => network.scope,
  VNI: (network) => network.vni,
  SUBNET: (network) => network.subnets.map((subnet) => subnet.subnet).join(", ") || "none",
  ENDPOINTS: (network) => network.endpoints.length,
  SECURE: (network) => (network.secure ? "yes" : "no"),
}

function closedText({ closed, closedTo }: NetworkView): string {
  if (closedTo) return `to ${closedTo.join(", ")}`
  return closed ? "yes" : "no"
}

function egressText({ closedEgress, egressFlows, internal }: NetworkView): string {
  if (closedEgress) return "closed"
  if (egressFlows) return "recorded"
  return internal ? "none" : "open"
}

export const networkLs = listCommand(NETWORKS, {
  summary: "List the cluster's networks",
  details: "-q prints only the full ids.",
  examples: [
    { what: "All networks", line: "ovl network ls" },
    { what: "Only the names, for a script", line: "ovl network ls --json | jq -r '.[].name'" },
  ],
  columns: (networks) => ({
    ...COLUMNS,
    CLOSED: networks.some(enforcesRules) && closedText,
    EGRESS: networks.some(({ closedEgress, egressFlows }) => closedEgress || egressFlows) && egressText,
  }),
  word: ({ id }) => id,
})

export const networkInspect = defineCommand({
  path: ["network", "inspect"],
  task: "Networks",
  summary: "Show networks as a JSON array",
  details:
    'Includes the endpoints of all nodes; "local" has the namespace and interfaces of this node. --kernel compares this node\'s kernel with the desired state, a line per link, address, neighbour and FDB entry: ok, missing, foreign (not from ovl) or differs. With --json the same is under "kernel". The daemon repairs differences, usually within two seconds. Changes inside workloads that it leaves are listed last.',
  examples: [
    { what: "One network", line: "ovl network inspect red" },
    {
      what: "Show the FDB in the network's namespace on this node",
      line: "ip netns exec $(basename $(ovl network inspect red | jq -r '.[0].local.netns')) bridge fdb",
    },
    { what: "Compare the kernel with the desired state", line: "ovl network inspect --kernel red" },
  ],
  arguments: { names: referenceTo(NETWORKS, "many") },
  options: {
    kernel: { kind: "flag", description: "Compare this node's kernel with the desired state" },
  },
  async run(context) {
    const client = await context.client()
    const { kernel } = context.options
    const found: NetworkView[] = []
    let exitStatus = 0
    for (const name of context.arguments.names) {
      try {
        found.push(await client.get("networks", name, { kernel }))
      } catch (thrown) {
        context.reportError(thrown)
        exitStatus ||= asOvlError(thrown).exitStatus
      }
    }
    // If no network was found, nothing is printed, except that --json prints an empty array.
    if (found.length === 0 && !context.settings.json) return exitStatus
    if (!kernel) context.writeJson(found)
    else {
      const { kernelText } = await import("../../render/kernel.ts")
      context.writeResult(found, () => found.map(kernelText).join("\n"))
    }
    return exitStatus
  },
})

export const networkRm = defineCommand({
  path: ["network", "rm"],
  task: "Networks",
  summary: "Remove networks from the whole cluster",
  details:
    "A network with endpoints or services is refused, unless --force removes them too. If other nodes have stopped containers on it, the command asks; a script needs --force. Its rules and routes are always removed with it. Warnings say what was removed. --dry-run lists the same beforehand, or fails as the removal would.",
  examples: [
    { what: "Two at once", line: "ovl network rm red green" },
    { what: "Show what would be lost", line: "ovl network rm --force --dry-run red" },
    { what: "With all its endpoints", line: "ovl network rm --force red" },
  ],
  arguments: { names: referenceTo(NETWORKS, "many") },
  options: {
    force: { kind: "flag", short: "f", description: "Remove its endpoints and services too" },
    "dry-run": { ...DRY_RUN_OPTION, variable: "OVL_NETWORK_RM_DRY_RUN" },
  },
  async run(context) {
    const { previewRemovals, removeNetworks } = await import("../../removed-networks.ts")
    const { force, "dry-run": dryRun } = context.options
    return (dryRun ? previewRemovals : removeNetworks)(context, context.arguments.names, force)
  },
})
