import { defineCommand } from "../../command.ts"
import { withProgress } from "../../render/progress.ts"
import { egressOption, INTERFACE_OPTIONS, warnIfNoEgress } from "../workload/attach.ts"

export const networkConnect = defineCommand({
  path: ["network", "connect"],
  task: "Networks",
  summary: "Connect a running workload of this node to an additional network",
  details:
    "Works for workloads of `ovl run` and for attached namespaces. The interface becomes the first free ethN unless --ifname names it. Prints the endpoint's name.",
  examples: [
    { what: "A further network", line: "ovl network connect green web" },
    { what: "With a chosen address", line: "ovl network connect --ip 10.65.10.9 green web" },
  ],
  arguments: {
    network: { name: "NETWORK", description: "A network's name or id", format: "network" },
    workload: { name: "WORKLOAD", description: "A workload of this node", format: "workload" },
  },
  options: INTERFACE_OPTIONS,
  async run(context) {
    const { ip, ip6, mac, ifname } = context.options
    const { network, workload } = context.arguments
    const egress = egressOption(context)
    const client = await context.client()
    const request = client.connect(network, { workload, ip, ip6, mac, ifname, egress })
    const endpoint = await withProgress(context, request, `connecting ${workload} to ${network}`)
    warnIfNoEgress(context, endpoint)
    context.warnOf(endpoint.problems)
    context.writeResult(endpoint, () => `${endpoint.name}\n`)
  },
})
