/** The commands `node ls`, `inspect` and `rm`. */
import type { NodeView } from "../../../model/nodes/node.ts"
import { pairText, pathText } from "../../../model/tunnel/usage.ts"
import { defineCommand } from "../../command.ts"
import { consentOption } from "../../consent.ts"
import { DRY_RUN_OPTION } from "../../ended-objects.ts"
import { removeNodes } from "../../removed-nodes.ts"
import { accessText } from "../../render/node-access.ts"
import { type Columns, escapeControls } from "../../render/text.ts"
import { inspectCommand, listCommand, referenceTo } from "../../resource-commands.ts"

const NODES = { plural: "nodes", kind: "node", task: "Nodes" } as const

/** PATH and TUNNEL show the paths from this node to the listed node. PATH is left out if all paths are plain VXLAN. */
function columnsOf(nodes: readonly NodeView[]): Columns<NodeView> {
  const hasDetour = nodes.some(({ path }) => path && path.kind !== "vxlan")
  return {
    NAME: (node) => node.name,
    ADDRESS: (node) => (node.nat ? `${node.address} (NAT)` : node.address),
    ROLE: roleOf,
    STATE: (node) => (node.drained ? `${node.state} (drained)` : node.state),
    VERSION: (node) => node.version,
    ACCESS: nodes.some(({ access }) => access) && accessText,
    PATH: hasDetour && (({ path }) => path && pairText({ kind: path.kind, via: null })),
    TUNNEL: nodes.some(({ tunnel }) => tunnel) && (({ tunnel }) => (tunnel ? pathText(tunnel) || "-" : "none")),
  }
}

/** Formats a node's role. A server that has no vote yet is a learner. */
function roleOf({ role, leader, voter, state }: NodeView): string {
  if (role === "client" || state === "left") return role
  return leader ? "server (leader)" : voter ? "server" : "server (learner)"
}

const LAST_KNOWN = "warning: no server answers: the states of the other nodes are the last ones known"

export const nodeLs = listCommand(NODES, {
  summary: "List the cluster's nodes",
  examples: [
    { what: "All nodes", line: "ovl node ls" },
    {
      what: "Names of the failed nodes",
      line: "ovl node ls --json | jq -r '.[] | select(.state == \"failed\") | .name'",
    },
  ],
  columns: columnsOf,
  word: ({ name }) => name,
  notes: (nodes) => [
    ...nodes.flatMap(({ name, path }) => (path?.why ? escapeControls(`${name}: ${path.why}`) : [])),
    ...(nodes.some(({ unverified }) => unverified) ? [LAST_KNOWN] : []),
  ],
})

export const nodeInspect = inspectCommand(NODES, {
  summary: "Show a node as JSON",
  examples: [
    { what: "By name", line: "ovl node inspect host-2" },
    { what: "Only its address", line: "ovl node inspect host-2 | jq -r .address" },
  ],
})

export const nodeRm = defineCommand({
  path: ["node", "rm"],
  task: "Nodes",
  summary: "Remove failed nodes from the cluster",
  details:
    "Withdraws the node's endpoints, rejects its certificate from then on, and frees its name. A server also loses its vote; refused if the remaining servers would lose quorum, which --dry-run does not check. Waits for the live nodes, and names those that lack the removal. Lists the tokens that the node has created, which stay valid. To remove a running node, use `ovl leave` on it; this command asks first, and a script needs --force.",
  examples: [
    { what: "A host that has failed permanently", line: "ovl node rm host-2" },
    { what: "Two of them", line: "ovl node rm host-2 host-3" },
    { what: "Show the endpoints that would be lost", line: "ovl node rm host-2 --dry-run" },
  ],
  arguments: { names: referenceTo(NODES, "many") },
  options: {
    force: consentOption("OVL_NODE_RM_FORCE", "Remove a running node without a question"),
    "dry-run": DRY_RUN_OPTION,
  },
  run: (context) =>
    removeNodes(context, "node", context.arguments.names, {
      force: context.options.force,
      dryRun: context.options["dry-run"],
    }),
})
