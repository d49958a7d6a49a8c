import { findByIdPrefix } from "../../model/lookup.ts"
import { foldName } from "../../model/name-rule.ts"
import type { WorkloadView } from "../../model/workload.ts"
import { defineCommand } from "../command.ts"
import { usageError } from "../usage-error.ts"

export const logs = defineCommand({
  path: ["logs"],
  task: "Workloads on this node",
  summary: "Show the output of a detached workload",
  details: "The log has a size limit: when it is full, the older half is deleted.",
  examples: [
    { what: "The whole log", line: "ovl logs web" },
    { what: "The last ten lines, then new ones until the workload ends", line: "ovl logs -f --tail 10 web" },
  ],
  arguments: {
    name: { name: "NAME", description: "A workload of this node", format: "workload" },
  },
  options: {
    follow: { kind: "flag", short: "f", description: "Show new output until the workload ends" },
    tail: {
      kind: "integer",
      short: "n",
      value: "N",
      max: 999_999_999,
      description: "Start with the last N lines",
    },
  },
  async run(context) {
    const { name } = context.arguments
    const { follow, tail } = context.options
    const { json } = context.settings
    if (json && follow)
      throw usageError("json_endless", "logs: --json and --follow exclude each other", "leave out one of them")
    const client = await context.client()
    const why = whyNoLog(await client.workloads(), name)
    if (why !== null) context.notice(`logs: ${why}`)
    const decoder = new TextDecoder()
    let text = ""
    for await (const chunk of client.logs(name, { follow, tail })) {
      if (json) text += decoder.decode(chunk, { stream: true })
      else context.write(chunk)
    }
    if (json) context.writeJson({ name, text: text + decoder.decode() })
  },
})

function whyNoLog(workloads: readonly WorkloadView[], reference: string): string | null {
  const folded = foldName(reference)
  const workload = workloads.find(({ name }) => foldName(name) === folded) ?? findByIdPrefix(workloads, folded)
  if (workload?.foreground) return `${workload.name} has no log: its output goes to the caller of \`ovl run\``
  if (workload?.command.length !== 0) return null
  return `${workload.name} has no log: it has no command, and the output of \`ovl exec\` goes to its caller`
}
