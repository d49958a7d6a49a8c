import type { EndpointView } from "../../../model/endpoint.ts"
import { defineCommand } from "../../command.ts"
import { type Column, table } from "../../render/text.ts"

/** Length of a short container id in `podman ps` and `crictl ps`. */
const OWNER_ID_CHARS = 12

/** Only shown if a container runtime owns one of the endpoints. */
const OWNER: Column<EndpointView> = {
  title: "OWNER",
  text: ({ owner }) => (owner ? `${owner.program} ${owner.id.slice(0, OWNER_ID_CHARS)}` : ""),
}

const COLUMNS: readonly Column<EndpointView>[] = [
  { title: "NAME", text: (endpoint) => endpoint.name },
  { title: "NETWORK", text: (endpoint) => endpoint.network },
  { title: "NODE", text: (endpoint) => endpoint.node },
  { title: "VTEP", text: (endpoint) => endpoint.vtep },
  { title: "IP", text: ({ ip, ip6 }) => (ip6 && ip6 !== ip ? `${ip} ${ip6}` : ip) },
  { title: "MAC", text: (endpoint) => endpoint.mac },
  { title: "IFNAME", text: (endpoint) => endpoint.ifname },
  { title: "STATE", text: (endpoint) => endpoint.state },
]

export const endpointLs = defineCommand({
  path: ["endpoint", "ls"],
  aliases: [["endpoint", "list"]],
  task: "Networks",
  summary: "List the endpoints of all nodes",
  examples: [
    { what: "All endpoints of the cluster", line: "ovl endpoint ls" },
    { what: "Endpoints of one network", line: "ovl endpoint ls --network red" },
  ],
  arguments: {},
  options: {
    network: { kind: "text", value: "NET", description: "Only endpoints of this network", format: "network" },
  },
  async run(context) {
    const endpoints = await (await context.client()).endpoints({ network: context.options.network })
    context.writeResult(endpoints, () => {
      if (context.settings.quiet) return endpoints.map((endpoint) => `${endpoint.name}\n`).join("")
      const isOwned = endpoints.some(({ owner }) => owner !== undefined)
      return table(isOwned ? [...COLUMNS, OWNER] : COLUMNS, endpoints)
    })
    return 0
  },
})
