/** Where tokens come from, and the access that outlasts the removal of a node or a token. */
import { messageOf } from "../../base/errors.ts"
import { LISTED_MAX, listOf } from "../../base/name-list.ts"
import { withoutTokens } from "../../base/secrets.ts"
import type { NodeRecord, NodeView, TokenView } from "./node.ts"
import { newProblem, type Problem } from "../problem.ts"

/** The name of the tokens that logins to the web page create. */
export const LOGIN_TOKEN_NAME = "login of ovl ui"

/** Matches the id in a token of `transport/tls/join-token.ts`, even if the token is truncated or has text around it. */
const ID_IN_TOKEN = /ovl[12]\.[\w-]{43}\.([0-9a-f]{12})/
/** The length of a token's secret. A shorter text cannot be a secret. */
const SECRET_CHARS = 32

export function containsToken(text: string): boolean {
  return ID_IN_TOKEN.test(text) || withoutTokens(text) !== text
}

/** Whether the text begins like a token of `transport/tls/preshared-token.ts`. */
export function isPresharedToken(text: string): boolean {
  return text.trimStart().startsWith("ovl3.")
}

/**
 * Returns the token id for a text that is an id or a whole token. The result is never a secret, so it may be sent,
 * shown and logged.
 */
export function tokenIdOf(text: string): string {
  return ID_IN_TOKEN.exec(text)?.[1] ?? (text.length < SECRET_CHARS ? text : "REDACTED")
}

/** Adds the nodes that joined with each token. Nodes that joined before 0.4.0 do not name their token. */
export function tokenViews(tokens: readonly TokenView[], nodes: ReadonlyMap<string, NodeRecord>): TokenView[] {
  const byToken = Map.groupBy(nodes.values(), ({ joinToken }) => joinToken)
  return tokens.map((token) => {
    const mayHaveJoined = ({ role, joined }: NodeRecord) => role === token.role && joined > token.created
    const hasUnknownNodes =
      token.access === undefined && !token.preshared && byToken.get(undefined)?.some(mayHaveJoined)
    return {
      ...token,
      nodes: (byToken.get(token.id) ?? []).map(({ name }) => name).sort(),
      ...(hasUnknownNodes && { nodesIncomplete: true as const }),
    }
  })
}

/**
 * Returns the token's purpose: `client`, `server`, `client join-only`, `server join-only`, `preshared`, `limited`,
 * `api read` or `api write`.
 */
export function tokenKind({ role, access, tenants, joinOnly, preshared }: TokenView): string {
  if (preshared) return "preshared"
  if (access) return `api ${access}`
  if (tenants) return "limited"
  return joinOnly ? `${role} join-only` : role
}

/** Describes a token for a message, such as `3f9c2a7e01bd ("ci", api write)`. */
export function describeToken(token: TokenView): string {
  return `${token.id} (${token.name === undefined ? "" : `${JSON.stringify(token.name)}, `}${tokenKind(token)})`
}

/** Warns of the valid tokens that a node has created, and of the tokens that it may have created. */
export function tokensOfNode({ id, name }: Pick<NodeView, "id" | "name">, tokens: readonly TokenView[]): Problem[] {
  const own = tokens.filter(({ createdBy }) => createdBy?.nodeId === id)
  const derived = createdWith(idsOf(own), tokens).filter((token) => !own.includes(token))
  const unknown = tokens.filter(({ createdBy }) => createdBy === undefined)
  return [
    ...tokensRemain(`node ${name}: tokens that it created stay valid`, own),
    ...tokensRemain(`node ${name}: tokens that were created with its tokens stay valid`, derived),
    ...tokensRemain(`node ${name}: tokens of an unknown creator stay valid, and may be its own`, unknown),
  ]
}

/** Warns of the valid tokens that were created with revoked tokens, and of the nodes that joined with them. */
export function accessFromTokens(
  revoked: readonly string[],
  tokens: readonly TokenView[],
  nodes: readonly NodeView[],
): Problem[] {
  const what = `token ${listOf(revoked)}`
  const derived = createdWith(revoked, tokens)
  const problems = tokensRemain(`${what}: tokens that were created with it stay valid`, derived)
  const joined = nodes.filter(({ state, joinToken }) => state !== "left" && joinToken && revoked.includes(joinToken))
  if (joined.length === 0) return problems
  const message = `${what}: nodes that joined with it stay in the cluster: ${listOf(joined.map(({ name }) => name))}`
  const hint = "remove a node that should not have joined, with its endpoints: `ovl node rm NAME`"
  return [...problems, newProblem("nodes_remain", { message, hint })]
}

export function tokensUnknown(error: unknown): Problem[] {
  const message = `cannot list the tokens that stay valid: ${messageOf(error)}`
  return [newProblem("tokens_remain", { message, hint: "`ovl token ls` shows the creator of each" })]
}

/** Returns the warning that a removed server's disk still has the authority's private key. */
export function authorityExposed({ name }: NodeView): Problem {
  return newProblem("authority_key_remains", {
    message: `server ${name}: its disk has the private key of the cluster's authority, which can sign a certificate for any node`,
    hint: "unless that disk is wiped or destroyed, run `ovl authority rotate`; that also revokes all tokens",
  })
}

/** The tokens that were created with one of `ids`, directly or through other tokens of the list. */
function createdWith(ids: readonly string[], tokens: readonly TokenView[]): TokenView[] {
  const byParent = Map.groupBy(tokens, ({ createdBy }) => createdBy?.token)
  const found = new Set(ids.flatMap((id) => byParent.get(id) ?? []))
  // Iterating a Set also visits the elements added meanwhile, so this finds all descendants.
  for (const { id } of found) for (const child of byParent.get(id) ?? []) found.add(child)
  return [...found]
}

function tokensRemain(what: string, tokens: readonly TokenView[]): Problem[] {
  if (tokens.length === 0) return []
  const message = `${what}: ${listOf(tokens.map(describeToken))}`
  const hint =
    tokens.length > LISTED_MAX
      ? "`ovl token ls` lists all, and `ovl token rm ID` revokes one"
      : `if they may be exposed: \`ovl token rm ${idsOf(tokens).join(" ")}\``
  return [newProblem("tokens_remain", { message, hint })]
}

function idsOf(tokens: readonly TokenView[]): string[] {
  return tokens.map(({ id }) => id)
}
