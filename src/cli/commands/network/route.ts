/** The commands `route add`, `ls` and `rm`. */
import { NETWORK_ARGUMENT } from "../../option.ts"
import type { RouteView } from "../../../model/routing/route.ts"
import { routeSettings, viaText } from "../../../model/routing/settings.ts"
import { defineCommand } from "../../command.ts"
import { withProgress } from "../../render/progress.ts"
import type { Columns } from "../../render/text.ts"
import { listCommand, removeCommand } from "../../resource-commands.ts"
import { optionMissing } from "../../usage-error.ts"

const ROUTES = { plural: "routes", kind: "route", task: "Networks" } as const
/**
 * A route's options count only on the command line: a variable or the configuration file must not change where packets
 * go.
 */
const TEXT = { kind: "text", once: true, commandLineOnly: true } as const

export const routeAdd = defineCommand({
  path: ["route", "add"],
  task: "Networks",
  summary: "Add a route to a destination beyond a network and print its id",
  details:
    "While the route cannot carry a packet, the packet is refused and leaves no other way. Returns when all live nodes of the network have the route, and warns of those that do not. Adding a route again changes nothing, unless one of its nodes was removed and has joined again: the route is then bound to the new node.",
  examples: [
    { what: "To the LAN behind a node", line: "ovl route add red --to 192.168.7.0/24 --node nas" },
    {
      what: "One workload through a VPN container",
      line: "ovl route add red --to default --via vpn --from downloader",
    },
  ],
  arguments: { network: NETWORK_ARGUMENT },
  options: {
    to: { ...TEXT, value: "CIDR|default", description: "The destination; default is everything, in IPv4 and IPv6" },
    via: {
      ...TEXT,
      value: "WORKLOAD",
      suggests: "endpoint",
      description: "The workload that forwards, by name or alias",
    },
    node: {
      kind: "list",
      value: "NODE",
      format: "node",
      commandLineOnly: true,
      description: "The node that forwards, with source NAT; further ones stand by. Needs an administrator",
    },
    device: {
      ...TEXT,
      value: "IFNAME",
      description: "With --node: no NAT; workloads keep their addresses on this LAN",
    },
    from: {
      ...TEXT,
      value: "SELECTOR",
      suggests: "endpoint",
      description:
        "The workloads that get the route: a name or alias, label:KEY=VALUE, an address or CIDR (default: any)",
    },
  },
  async run(context) {
    const { to, from, via, node: nodes, device } = context.options
    if (to === undefined) throw optionMissing("route add", "--to", "give a subnet such as 192.168.7.0/24, or default")
    const spec = { network: context.arguments.network, ...routeSettings({ to, from, via, nodes, device }) }
    const route = await withProgress(context, (await context.client()).create("routes", spec), "waiting for the nodes")
    context.writeChanged(route, route.id)
  },
})

const COLUMNS: Columns<RouteView> = {
  ID: ({ id }) => id,
  NETWORK: ({ network }) => network,
  TO: ({ to }) => to,
  FROM: ({ from }) => from,
  VIA: viaText,
  NODE: ({ node }) => node,
  STATE: stateText,
}

export const routeLs = listCommand(ROUTES, {
  summary: "List the routes of all networks, or of one",
  details: "NODE is where the packets are forwarded now. -q prints only the ids.",
  examples: [
    { what: "All routes", line: "ovl route ls" },
    { what: "Those of one network", line: "ovl route ls red" },
  ],
  arguments: {
    network: { ...NETWORK_ARGUMENT, description: "Only routes of this network", optional: true },
  },
  columns: () => COLUMNS,
  word: ({ id }) => id,
})

export const routeRm = removeCommand(ROUTES, {
  hasUndo: true,
  summary: "Remove routes",
  details:
    "The workloads then send these packets as they did without the route. Fails if a live node of the network does not confirm that, and warns of failed nodes.",
  examples: [
    { what: "By the beginning of its id", line: "ovl route rm 3f2a9c1b" },
    { what: "All routes of a network", line: "ovl route rm $(ovl route ls red -q)" },
  ],
  argument: { name: "ID", description: "A route's id, or at least its first four digits" },
})

function stateText({ state, reason, unverified, node }: RouteView): string {
  if (unverified) return `unknown: node ${node} does not answer`
  return reason ? `${state}: ${reason}` : state
}
