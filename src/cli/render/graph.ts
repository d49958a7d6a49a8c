/** Nodes, workloads and networks of the cluster as a graph, and that graph as ASCII, DOT and Mermaid. */
import { sortedBy } from "../../base/sort.ts"
import { bareIp } from "../../model/addresses/ip.ts"
import type { EndpointView } from "../../model/endpoints/endpoint.ts"
import type { NetworkView } from "../../model/networks/network.ts"
import type { NodeView } from "../../model/nodes/node.ts"
import { truncate } from "./text.ts"

export interface Graph {
  nodes: GraphNode[]
  networks: GraphNetwork[]
}

export interface GraphNode {
  name: string
  address: string
  /** The node's role: `server`, `server (leader)` or `client`. */
  role: string
  state: NodeView["state"]
  workloads: GraphWorkload[]
}

export interface GraphWorkload {
  name: string
  interfaces: { network: string; address: string; state: EndpointView["state"] }[]
}

export interface GraphNetwork {
  name: string
  subnets: string[]
  vni: number
}

/**
 * Builds the graph of networks, nodes and workloads. `only` restricts the graph to one network and its nodes and
 * workloads.
 */
export function graphOf(allNetworks: readonly NetworkView[], nodes: readonly NodeView[], only?: string): Graph {
  const networks = allNetworks.filter(({ name }) => only === undefined || name === only)
  const endpoints = allNetworks.flatMap((network) => network.endpoints)
  const shown = new Set(networks.map(({ name }) => name))
  return {
    nodes: nodes.map(drawn).filter(({ workloads }) => only === undefined || workloads.length > 0),
    networks: networks.map(({ name, subnets, vni }) => ({ name, subnets: subnets.map((each) => each.subnet), vni })),
  }

  function drawn(node: NodeView): GraphNode {
    return {
      name: node.name,
      address: node.address,
      role: node.leader ? "server (leader)" : node.role,
      state: node.state,
      workloads: workloadsOf(endpoints.filter((each) => each.node === node.name)).flatMap(({ name, interfaces }) => {
        const visible = interfaces.filter(({ network }) => shown.has(network))
        return visible.length === 0 ? [] : [{ name, interfaces: visible }]
      }),
    }
  }
}

/** Groups endpoints by workload. A workload's further endpoints are named `<workload>.<network>`. */
function workloadsOf(endpoints: readonly EndpointView[]): GraphWorkload[] {
  const names = new Set(endpoints.map(({ name }) => name))
  const workloads = new Map<string, GraphWorkload>()
  for (const { name, network, ip, ip6, state } of endpoints) {
    const first = name.endsWith(`.${network}`) ? name.slice(0, -network.length - 1) : name
    const workload = names.has(first) ? first : name
    const known = workloads.getOrInsert(workload, { name: workload, interfaces: [] })
    const addresses = [...new Set([ip, ip6])].filter((each) => each !== null)
    known.interfaces.push({ network, address: addresses.map(bareIp).join(" "), state })
  }
  return sortedBy(workloads.values(), ({ name }) => name)
}

const GAP = "  "

/** The graph as an ASCII tree: networks, their nodes, their workloads. Lines are truncated to the terminal's width. */
export function asciiGraph({ networks, nodes }: Graph, columns: number): string {
  const trees = networks.map(({ name, subnets, vni }) => [
    [name, ...subnets, `VNI ${vni}`].join(GAP),
    ...branches(nodesOn(nodes, name)),
  ])
  const idle = nodes.filter(({ workloads }) => workloads.length === 0)
  if (idle.length > 0) trees.push(["nodes without endpoints", ...branches(idle.map((node) => [nodeText(node)]))])
  if (networks.length === 0) trees.unshift(["no networks"])
  return trees.map((lines) => lines.map((line) => `${truncate(line, columns)}\n`).join("")).join("\n")
}

/** Returns the lines of an ASCII subtree for each node that has workloads on the network. */
function nodesOn(nodes: readonly GraphNode[], network: string): string[][] {
  return nodes.flatMap((node) => {
    const rows = node.workloads.flatMap(({ name, interfaces }) =>
      interfaces
        .filter((each) => each.network === network)
        .map(({ address, state }) => [name, address, state === "up" ? "" : state] as const),
    )
    if (rows.length === 0) return []
    const width = Math.max(...rows.map(([name]) => name.length))
    const lines = rows.map(([name, ...rest]) => [[name.padEnd(width), ...rest].join(GAP).trimEnd()])
    return [[nodeText(node), ...branches(lines)]]
  })
}

function nodeText({ name, address, role, state }: GraphNode): string {
  return [name, address, role, ...(state === "alive" ? [] : [state.toUpperCase()])].join(GAP)
}

/** Joins subtrees with the lines of a tree. */
function branches(subtrees: readonly string[][]): string[] {
  return subtrees.flatMap(([head, ...rest], at) => {
    const last = at === subtrees.length - 1
    return [`${last ? "`-- " : "|-- "}${head}`, ...rest.map((line) => `${last ? "    " : "|   "}${line}`)]
  })
}

/** The graph in the DOT language of Graphviz: nodes are clusters around their workloads, networks are ellipses. */
export function dotGraph({ nodes, networks }: Graph): string {
  const lines = ["graph ovl {", "  rankdir=LR;", "  node [shape=box];"]
  const idOf = new Map(networks.map(({ name }, at) => [name, `net${at}`]))
  for (const { name, subnets, vni } of networks)
    lines.push(`  ${idOf.get(name)} [shape=ellipse, label=${text([name, ...subnets, `VNI ${vni}`])}];`)
  const edges: string[] = []
  for (const [at, { name, address, role, state, workloads }] of nodes.entries()) {
    const title = text([name, `${address} ${role}`, ...(state === "alive" ? [] : [state])])
    lines.push(`  subgraph cluster_${at} {`, `    label=${title};`)
    // Graphviz does not draw an empty cluster.
    if (workloads.length === 0) lines.push(`    node${at} [style=invis, label=""];`)
    for (const [index, workload] of workloads.entries()) {
      const id = `node${at}w${index}`
      lines.push(`    ${id} [label=${text([workload.name])}];`)
      for (const { network, address: own, state: up } of workload.interfaces)
        edges.push(`  ${id} -- ${idOf.get(network)} [label=${text(up === "up" ? [own] : [own, up])}];`)
    }
    lines.push("  }")
  }
  return `${[...lines, ...edges, "}"].join("\n")}\n`
}

/** Quotes the lines as one DOT string. */
function text(lines: readonly string[]): string {
  return `"${lines.map((line) => line.replace(/["\\]/g, "\\$&")).join("\\n")}"`
}

/** The graph as a Mermaid flowchart: nodes are boxes around their workloads, networks are round. */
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
