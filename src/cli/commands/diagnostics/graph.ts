import type { NetworkView } from "../../../model/networks/network.ts"
import { defineCommand } from "../../command.ts"
import { NO_CONFIG_KEY } from "../../option.ts"
import { qualifiedName } from "../../../model/name-rule.ts"
import { localName } from "../../../model/workloads/workload-name.ts"
import { allTenantsOption } from "../../tenant-option.ts"

export const graph = defineCommand({
  path: ["graph"],
  task: "Inspect and troubleshoot",
  summary: "Draw networks, nodes and workloads as a graph",
  details: "ascii is a tree for the terminal, mermaid is for Markdown pages, dot for Graphviz.",
  examples: [
    { what: "As a tree", line: "ovl graph" },
    { what: "One network as a picture", line: "ovl graph --format dot --network red | dot -Tsvg > red.svg" },
  ],
  options: {
    format: {
      kind: "text",
      value: "FORMAT",
      default: "ascii",
      choices: ["ascii", "mermaid", "dot"],
      description: "Output format: ascii, mermaid or dot",
    },
    network: {
      kind: "text",
      value: "NET",
      config: NO_CONFIG_KEY,
      format: "network",
      description: "Only this network and its workloads",
    },
    ...allTenantsOption(["graph"]),
  },
  async run(context) {
    const { format, network } = context.options
    if (context.settings.json) context.warnIgnored(["format"], "--json prints the graph as JSON")
    const client = await context.client()
    const one = network === undefined ? null : await client.get("networks", network)
    const [all, nodes] = await Promise.all([client.list("networks"), client.list("nodes")])
    const { asciiGraph, dotGraph, graphOf, mermaidGraph } = await import("../../render/graph.ts")
    const named = (view: NetworkView) => (context.options["all-tenants"] ? withQualifiedNames(view) : view)
    const drawn = graphOf(withNetwork(all, one).map(named), nodes, one ? named(one).name : undefined)
    const columns = context.io.stdoutIsTerminal ? context.io.stdoutColumns : Infinity
    context.writeResult(drawn, () => {
      if (format === "dot") return dotGraph(drawn)
      return format === "mermaid" ? mermaidGraph(drawn) : asciiGraph(drawn, columns)
    })
  },
})

/** Adds the network `one` to the list `all`, if it was created between the two requests that fetched them. */
function withNetwork(all: readonly NetworkView[], one: NetworkView | null): readonly NetworkView[] {
  return one === null || all.some(({ id }) => id === one.id) ? all : [...all, one]
}

/**
 * Qualifies names with their tenant, as in `red.acme` and `web@acme`, so that the objects of different tenants stay
 * apart.
 */
function withQualifiedNames(view: NetworkView): NetworkView {
  const name = qualifiedName(view)
  const endpoints = view.endpoints.map((each) => {
    const suffix = `.${view.name}`
    const isFurther = each.name.endsWith(suffix)
    const workload = localName({ ...each, name: isFurther ? each.name.slice(0, -suffix.length) : each.name })
    return { ...each, name: isFurther ? `${workload}.${name}` : workload, network: name }
  })
  return { ...view, name, endpoints }
}
