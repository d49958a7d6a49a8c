import { nullIfCode, asOvlError, OvlError } from "../../../base/errors.ts"
import type { Client } from "../../../client/client.ts"
import { workloadsNamed } from "../../../model/workloads/workload-name.ts"
import type { WorkloadView } from "../../../model/workloads/workload.ts"
import { defineCommand } from "../../command.ts"
import type { BaseContext } from "../../context.ts"
import { nodeOption } from "../../node-option.ts"
import { usageError } from "../../usage-error.ts"

export const LOG_OPTIONS = {
  follow: { kind: "flag", short: "f", description: "Show new output until the workload ends" },
  tail: {
    kind: "integer",
    short: "n",
    value: "N",
    max: 999_999_999,
    description: "Start with the last N lines",
  },
} as const

export const logs = defineCommand({
  path: ["logs"],
  task: "Workloads on this node",
  summary: "Show the output of a detached workload",
  details:
    "Without --node, it is the workload of this node, else the only one of that name on any node. The log has a size limit: when it is full, the older half is deleted.",
  isStream: true,
  examples: [
    { what: "The whole log", line: "ovl logs web" },
    { what: "The last ten lines, then new ones until the workload ends", line: "ovl logs -f --tail 10 web" },
  ],
  arguments: {
    name: { name: "NAME", description: "A workload's name or id", format: "workload" },
  },
  options: {
    ...LOG_OPTIONS,
    ...nodeOption("logs"),
  },
  async run(context) {
    const { name } = context.arguments
    const { follow, tail } = context.options
    const { json } = context.settings
    if (json && follow)
      throw usageError("json_endless", "logs: --json and --follow exclude each other", "leave out one of them")
    const client = await context.client()
    const { workload, node } = await locate(context, client, name, context.options.node)
    const why = workload && whyNoLog(workload)
    if (why) context.notice(`logs: ${why}`)
    const decoder = new TextDecoder()
    let text = ""
    try {
      for await (const chunk of client.logs(name, { follow, tail, node })) {
        if (json) text += decoder.decode(chunk, { stream: true })
        else context.write(chunk)
      }
    } catch (thrown) {
      throw node !== undefined && asOvlError(thrown).code === "connection_lost" ? brokenOff(name, node, thrown) : thrown
    }
    if (json) context.writeJson({ name, text: text + decoder.decode() })
  },
})

/**
 * Finds the workload on the given node, else on this node, else the only workload of that name in the cluster. If none
 * is found, the later request for the log reports the error. Errors: workload_not_found if several nodes have a
 * workload of that name.
 */
async function locate(
  context: BaseContext,
  client: Client,
  name: string,
  node: string | undefined,
): Promise<{ workload?: WorkloadView; node?: string }> {
  if (node !== undefined)
    return { workload: workloadsNamed((await client.clusterWorkloads(node)).workloads, name)[0], node }
  const [own] = workloadsNamed(await client.workloads(), name)
  if (own) return { workload: own }
  // A node that is limited to tenants offers only its own workloads.
  const { workloads = [], problems } = (await client.clusterWorkloads().catch(nullIfCode("node_limited"))) ?? {}
  context.warnOf(problems)
  const found = workloadsNamed(workloads, name)
  if (found.length <= 1) return { workload: found[0], node: found[0]?.node }
  const nodes = found.map((each) => each.node)
  throw new OvlError("workload_not_found", `no workload ${name} on this node, and one on each of ${nodes.join(", ")}`, {
    hint: `choose one: \`ovl logs --node ${nodes[0]} ${name}\``,
  })
}

function brokenOff(name: string, node: string, cause: unknown): OvlError {
  return new OvlError("connection_lost", `the log of ${name} on node ${node} has broken off`, {
    hint: "a daemon has stopped or cannot be reached, or the token is no longer valid: see `ovl node ls`",
    cause,
  })
}

function whyNoLog({ name, foreground, command }: WorkloadView): string | null {
  if (foreground) return `${name} has no log: its output goes to the caller of \`ovl run\``
  if (command.length > 0) return null
  return `${name} has no log: it has no command, and the output of \`ovl exec\` goes to its caller`
}
