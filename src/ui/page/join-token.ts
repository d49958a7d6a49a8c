/** The page creates join tokens that the API refuses, as far as the nodes allow. */
import { listOf } from "../../base/name-list.ts"
import { knowsFeature } from "../../model/features.ts"
import type { NodeView, TokenSpec } from "../../model/node.ts"

/** `caveat` continues the description of the token; it is empty unless older nodes prevent `joinOnly`. */
export function forJoinsAlone(
  spec: TokenSpec,
  nodes: readonly Pick<NodeView, "name" | "state" | "version">[],
): { spec: TokenSpec; caveat: string } {
  if (spec.access || spec.tenants) return { spec, caveat: "" }
  const older = nodes.filter(({ state, version }) => state !== "left" && !knowsFeature(version, "join_only_tokens"))
  if (older.length === 0) return { spec: { ...spec, joinOnly: true }, caveat: "" }
  const names = listOf(older.map(({ name }) => name))
  return { spec, caveat: ` It also opens the API, because these nodes are too old for join-only tokens: ${names}.` }
}
