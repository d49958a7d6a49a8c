import type { Catalog } from "../../model/catalog.ts"
import { type Feature, FEATURES, nodesWithout } from "../../model/features.ts"
import type { Problem } from "../../model/node.ts"

/** Maximum number of nodes named in the message. */
const NAMED_MAX = 5

/**
 * A warning while members run different versions, with the features that stay disabled until the older nodes are
 * upgraded.
 */
export function versionProblems({ nodes }: Pick<Catalog, "nodes">): Problem[] {
  const members = [...nodes.values()].filter(({ state }) => state === "member")
  const versions = [...new Set(members.map(({ version }) => version))].sort()
  if (versions.length < 2) return []
  const waiting = (Object.keys(FEATURES) as Feature[]).filter((feature) => nodesWithout(members, feature).length > 0)
  const old = members.filter((node) => waiting.some((feature) => nodesWithout([node], feature).length > 0))
  const names = old
    .map(({ name }) => name)
    .sort()
    .slice(0, NAMED_MAX)
  if (old.length > NAMED_MAX) names.push(`${old.length - NAMED_MAX} more`)
  const features = waiting.map((feature) => feature.replaceAll("_", " ")).join(", ")
  const heldBack = waiting.length === 0 ? "" : `; until ${names.join(", ")} are upgraded, not in use: ${features}`
  return [
    {
      code: "versions_differ",
      message: `nodes run different versions: ${versions.join(", ")}${heldBack}`,
      hint: "`ovl version --cluster` shows the version of each node",
      level: "warning",
    },
  ]
}

/** A leader of this version refuses their endpoints on secure networks, but one of them might lead. */
export function encryptionProblems({ networks, nodes }: Catalog): Problem[] {
  if (!networks.values().some(({ secure }) => secure)) return []
  return nodesWithout(nodes.values(), "tunnel").map(({ name, version }) => ({
    code: "node_cannot_encrypt",
    message: `node ${name} has version ${version}, which would send secure networks in plain`,
    hint: `upgrade it, or remove it: \`ovl node rm ${name}\``,
    level: "error",
  }))
}
