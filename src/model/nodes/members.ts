import type { NodeRecord } from "./node.ts"

/** Returns the nodes whose state is `member`, in the order of `nodes`. */
export function memberNodes(nodes: ReadonlyMap<string, NodeRecord>): NodeRecord[] {
  return [...nodes.values()].filter(({ state }) => state === "member")
}
