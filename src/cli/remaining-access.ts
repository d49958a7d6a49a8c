/** Warnings about the access that stays when a node or a token has lost its own. None of them fails the command. */
import type { Client } from "../client/client.ts"
import type { NodeView, Problem } from "../model/node.ts"
import { accessFromTokens, authorityExposed, tokensOfNode, tokensUnknown } from "../model/tokens.ts"

/** For nodes that are removed or narrowed. */
export async function accessOfNodes(client: Client, nodes: readonly NodeView[]): Promise<Problem[]> {
  if (nodes.length === 0) return []
  const tokens = await client
    .list("tokens")
    .then((valid) => nodes.flatMap((node) => tokensOfNode(node, valid)), tokensUnknown)
  return [...tokens, ...nodes.filter(({ role }) => role === "server").map(authorityExposed)]
}

/** For revoked tokens. */
export async function accessOfTokens(client: Client, ids: readonly string[]): Promise<Problem[]> {
  if (ids.length === 0) return []
  try {
    return accessFromTokens(ids, await client.list("tokens"), await client.list("nodes"))
  } catch (error) {
    return tokensUnknown(error)
  }
}
