import { defineCommand } from "../../command.ts"
import { withProgress } from "../../render/progress.ts"

export const networkDisconnect = defineCommand({
  path: ["network", "disconnect"],
  task: "Networks",
  summary: "Disconnect a running workload of this node from a network",
  details:
    "If the workload reached outside hosts through this network, it uses its next network with egress from then on. If the network was removed, the workload stops waiting for it.",
  examples: [
    { what: "Leave one network", line: "ovl network disconnect green web" },
    { what: "Move to another network", line: "ovl network connect blue web\n  ovl network disconnect green web" },
  ],
  arguments: {
    network: { name: "NETWORK", description: "A network's name or id", format: "network" },
    workload: { name: "WORKLOAD", description: "A workload of this node", format: "workload" },
  },
  async run(context) {
    const { network, workload } = context.arguments
    const client = await context.client()
    const warnings = await withProgress(
      context,
      client.disconnect(network, workload),
      `disconnecting ${workload} from ${network}`,
    )
    context.writeResult({ network, workload, disconnected: true }, () => "")
    context.warnOf(warnings ?? [])
  },
})
