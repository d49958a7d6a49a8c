/** Lists what `node rm` and `raft rm` remove: the nodes with their state, and their endpoints. */
import type { Client } from "../client/client.ts"
import type { NodeView } from "../model/node.ts"

/** Empty for names that cannot be looked up: the removal itself reports the error. */
export async function objectsOfNodes(client: Client, names: readonly string[]): Promise<string[]> {
  try {
    const [nodes, endpoints] = await Promise.all([client.nodes(), client.endpoints()])
    return names.flatMap((name) => {
      const isNamed = (each: NodeView) => each.name.toLowerCase() === name.toLowerCase()
      const node = nodes.find(isNamed) ?? nodes.find(({ id }) => id.startsWith(name))
      if (!node) return []
      const own = endpoints.filter((endpoint) => endpoint.node === node.name)
      return [
        `node ${node.name} (${node.state})`,
        ...own.map((endpoint) => `endpoint ${endpoint.name} on ${node.name}`),
      ]
    })
  } catch {
    return []
  }
}
