import { OvlError } from "../base/errors.ts"
import type { NodeRecord } from "../model/node.ts"
import { type Feature, FEATURES, nodesWithout } from "../model/features.ts"

/** Maximum number of nodes named in the message. */
const NAMED_MAX = 3

/**
 * Call before sending or storing something that older versions do not support. `what` names the feature for the user,
 * such as `--alias`. Errors: `nodes_too_old` (conflict), naming the members that lack it.
 */
export function requireFeature(
  catalog: { nodes: ReadonlyMap<string, NodeRecord> },
  feature: Feature,
  what: string,
): void {
  const old = nodesWithout(catalog.nodes.values(), feature)
  if (old.length === 0) return
  const named = old.slice(0, NAMED_MAX).map(({ name, version }) => `${name} (${version})`)
  const others = old.length > NAMED_MAX ? `, and ${old.length - NAMED_MAX} more` : ""
  const why = `needs version ${FEATURES[feature]} on every node; older: ${named.join(", ")}${others}`
  throw new OvlError("nodes_too_old", `${what}: ${why}`, {
    kind: "conflict",
    hint: "upgrade these nodes first: install the new version and restart their daemons",
  })
}
