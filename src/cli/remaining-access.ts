/** Warnings about the access that stays when a node or a token has lost its own. None of them fails the command. */
import { messageOf } from "../base/errors.ts"
import type { Client } from "../client/client.ts"
import type { NodeView, Problem } from "../model/node.ts"
import { accessFromTokens, tokensOfNode } from "../model/tokens.ts"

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

export function tokensUnknown(error: unknown): Problem[] {
  const message = `cannot list the tokens that stay valid: ${messageOf(error)}`
  return [{ code: "tokens_remain", message, hint: "`ovl token ls` shows the creator of each", level: "warning" }]
}

function authorityExposed({ name }: NodeView): Problem {
  return {
    code: "authority_key_remains",
    message: `server ${name}: its disk has the private key of the cluster's authority, which can sign a certificate for any node`,
    hint: "unless that disk is wiped or destroyed, run `ovl authority rotate`; that also ends all tokens",
    level: "warning",
  }
}
