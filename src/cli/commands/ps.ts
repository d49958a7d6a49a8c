import { formatPortMapping } from "../../model/port-mapping-text.ts"
import type { WorkloadView } from "../../model/workload.ts"
import { defineCommand } from "../command.ts"
import { relativeTime, shortId, table } from "../render/text.ts"
import { TENANT_COLUMN } from "../resource-commands.ts"
import { allTenantsOption } from "../tenant-option.ts"

export const ps = defineCommand({
  path: ["ps"],
  task: "Workloads on this node",
  summary: "List the workloads of `ovl run` on this node, including exited ones",
  examples: [
    { what: "All workloads of this node", line: "ovl ps" },
    { what: "Stop all of them", line: "ovl stop $(ovl ps -q)" },
  ],
  options: {
    all: { kind: "flag", short: "a", commandLineOnly: true, hidden: true, description: "No effect: all are listed" },
    ...allTenantsOption(["ps"]),
  },
  async run(context) {
    const workloads = await (await context.client()).workloads()
    context.writeResult(workloads, () => {
      if (context.settings.quiet) return workloads.map((workload) => `${workload.name}\n`).join("")
      return workloadTable(workloads, context.now(), context.options["all-tenants"])
    })
  },
})

function workloadTable(workloads: readonly WorkloadView[], nowMs: number, isOfAll: boolean): string {
  return table<WorkloadView>(
    [
      ...(isOfAll ? [TENANT_COLUMN] : []),
      { title: "WORKLOAD ID", text: (workload) => shortId(workload.id) },
      { title: "NAME", text: (workload) => workload.name },
      { title: "NETWORKS", text: (workload) => workload.networks.join(",") },
      { title: "PORTS", text: ({ ports }) => ports.map(formatPortMapping).join(", ") || "-" },
      { title: "STATUS", text: statusText },
      { title: "PID", text: (workload) => (workload.pid === null ? "-" : String(workload.pid)) },
      { title: "CREATED", text: (workload) => relativeTime(workload.created, nowMs) },
      { title: "COMMAND", text: (workload) => shortenCommand(workload.command.join(" ")) },
    ],
    workloads,
  )
}

function statusText({ status, exitCode, restarting, reason }: WorkloadView): string {
  const state = restarting ? "restarting" : status
  const why = reason === "oom" ? "out of memory" : (reason ?? "")
  const facts = [exitCode === null ? "" : String(exitCode), why].filter(Boolean)
  return facts.length === 0 || state === "running" ? state : `${state} (${facts.join(", ")})`
}

const COMMAND_CHARS = 40

function shortenCommand(command: string): string {
  if (command === "") return "-"
  return command.length > COMMAND_CHARS ? `${command.slice(0, COMMAND_CHARS - 3)}...` : command
}
