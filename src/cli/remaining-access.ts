/**
 * Warnings about the access that remains after a node is removed or limited, or a token is revoked. They never fail the
 * command.
 */
import type { Client } from "../client/client.ts"
import type { NodeView } from "../model/nodes/node.ts"
import { accessFromTokens, authorityExposed, tokensOfNode, tokensUnknown } from "../model/nodes/tokens.ts"
import type { Problem } from "../model/problem.ts"

/** Returns warnings about the access that remains from nodes that were removed or limited to tenants. */
export async function accessOfNodes(client: Client, nodes: readonly NodeView[]): Promise<Problem[]> {
  if (nodes.length === 0) return []
  const tokens = await client
    .list("tokens")
    .then((valid) => nodes.flatMap((node) => tokensOfNode(node, valid)), tokensUnknown)
  return [...tokens, ...nodes.filter(({ role }) => role === "server").map(authorityExposed)]
}

/** Returns warnings about the access that remains from revoked tokens. */
export async function accessOfTokens(client: Client, ids: readonly string[]): Promise<Problem[]> {
  if (ids.length === 0) return []
  try {
    return accessFromTokens(ids, await client.list("tokens"), await client.list("nodes"))
  } catch (error) {
    return tokensUnknown(error)
  }
}
