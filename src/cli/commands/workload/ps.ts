import { tenantOf } from "../../../model/name-rule.ts"
import { withoutLabStart } from "../../../model/workloads/lab-start.ts"
import { formatPublished } from "../../../model/ports/port-mapping-text.ts"
import type { WorkloadView } from "../../../model/workloads/workload.ts"
import { workloadStatus } from "../../../model/workloads/workload-status.ts"
import { DEGRADED, defineCommand } from "../../command.ts"
import { nodeOption } from "../../node-option.ts"
import { NO_CONFIG_KEY } from "../../option.ts"
import { relativeTime, shortId, table } from "../../render/text.ts"
import { allTenantsOption } from "../../tenant-option.ts"
import { usageError } from "../../usage-error.ts"

export const ps = defineCommand({
  path: ["ps"],
  task: "Workloads on this node",
  summary: "List the workloads of `ovl run` on this node, including exited ones",
  details: `With --all-nodes or --node, a node that does not answer is named, and the exit status is ${DEGRADED}.`,
  examples: [
    { what: "All workloads of this node", line: "ovl ps" },
    { what: "Stop all of them", line: "ovl stop $(ovl ps -q)" },
    { what: "Those of the whole cluster", line: "ovl ps --all-nodes" },
  ],
  options: {
    all: { kind: "flag", short: "a", commandLineOnly: true, hidden: true, description: "No effect: all are listed" },
    "all-nodes": {
      kind: "flag",
      config: NO_CONFIG_KEY,
      variable: "OVL_PS_ALL_NODES",
      description: "Those of all nodes",
    },
    ...nodeOption("ps", "Those of that node"),
    ...allTenantsOption(["ps"]),
  },
  async run(context) {
    const { node, "all-nodes": allNodes } = context.options
    if (allNodes && node !== undefined)
      throw usageError("options_conflict", "ps: --all-nodes and --node exclude each other", "leave out one of them")
    const client = await context.client()
    const { workloads, problems } =
      allNodes || node !== undefined
        ? await client.clusterWorkloads(node)
        : { workloads: await client.workloads(), problems: [] }
    context.writeResult(workloads, () => {
      if (context.settings.quiet) return workloads.map((workload) => `${workload.name}\n`).join("")
      return workloadTable(workloads, context.now(), context.options)
    })
    if (workloads.length === 0 && context.io.stdoutIsTerminal && !context.settings.json)
      context.notice("`ovl ps` lists only workloads of `ovl run`; `ovl endpoint ls` also lists containers.")
    context.warnOf(problems, { evenIfQuiet: true })
    return problems.length === 0 ? 0 : DEGRADED
  },
})

function workloadTable(
  workloads: readonly WorkloadView[],
  nowMs: number,
  scope: Record<"all-tenants" | "all-nodes", boolean>,
): string {
  return table<WorkloadView>(
    {
      TENANT: scope["all-tenants"] && tenantOf,
      "WORKLOAD ID": (workload) => shortId(workload.id),
      NAME: (workload) => workload.name,
      NODE: scope["all-nodes"] && ((workload) => workload.node),
      NETWORKS: (workload) => workload.networks.join(","),
      PORTS: ({ ports }) => formatPublished(ports) || "-",
      STATUS: workloadStatus,
      PID: (workload) => workload.pid,
      CREATED: (workload) => relativeTime(workload.created, nowMs),
      COMMAND: (workload) => shortenCommand(withoutLabStart(workload.command).join(" ")),
    },
    workloads,
  )
}

const COMMAND_CHARS = 40

function shortenCommand(command: string): string {
  if (command === "") return "-"
  return command.length > COMMAND_CHARS ? `${command.slice(0, COMMAND_CHARS - 3)}...` : command
}
