/** The graph as a Mermaid flowchart: nodes are boxes around their workloads, networks are round. */
import type { Graph } from "./graph.ts"

export function mermaidGraph({ nodes, networks }: Graph): string {
  const lines = ["flowchart LR"]
  const idOf = new Map(networks.map(({ name }, at) => [name, `net${at}`]))
  for (const { name, subnets, vni } of networks)
    lines.push(`  ${idOf.get(name)}(["${quoted(name)}<br/>${subnets.map(quoted).join("<br/>")}<br/>VNI ${vni}"])`)
  const edges: string[] = []
  for (const [at, { name, address, role, state, workloads }] of nodes.entries()) {
    const title = `${name} ${address} ${role}${state === "alive" ? "" : ` ${state}`}`
    // Some versions of Mermaid refuse an empty subgraph.
    if (workloads.length === 0) {
      lines.push(`  node${at}["${quoted(title)}"]`)
      continue
    }
    lines.push(`  subgraph node${at}["${quoted(title)}"]`)
    for (const [index, workload] of workloads.entries()) {
      const id = `node${at}w${index}`
      lines.push(`    ${id}["${quoted(workload.name)}"]`)
      for (const { network, address: at4, state: up } of workload.interfaces) {
        const label = up === "up" ? at4 : `${at4} ${up}`
        edges.push(`  ${id} ---|"${quoted(label)}"| ${idOf.get(network)}`)
      }
    }
    lines.push("  end")
  }
  return `${[...lines, ...edges].join("\n")}\n`
}

/** Escapes quotes with Mermaid's entity codes. */
function quoted(text: string): string {
  return text.replaceAll("#", "#35;").replaceAll('"', "#quot;")
}
